package signpost.stock;

import module java.base;

import org.apache.rocketmq.remoting.protocol.RemotingSerializable;

/** Lines on stdin, and JSON objects on the process's own stdout, whatever System.out is at the moment. */
final class Line {
    private static final PrintStream STDOUT =
        new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    private Line() {}

    interface Handler {
        void handle(String line) throws Exception;
    }

    /** Handles each line of stdin, and ends the process when stdin ends. */
    static void serve(Handler handler) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            handler.handle(line);
        }
        Runtime.getRuntime().halt(0);
    }

    /** Prints names and values in turn; numbers and booleans as they are, all else as strings. */
    static void print(Object... namesAndValues) {
        Map<String, Object> line = new HashMap<>();
        for (int at = 0; at < namesAndValues.length; at += 2) {
            Object value = namesAndValues[at + 1];
            boolean isPlain = value == null || value instanceof Number || value instanceof Boolean;
            line.put((String) namesAndValues[at], isPlain ? value : value.toString());
        }
        // The two versions have different JSON libraries.
        STDOUT.println(RemotingSerializable.toJson(line, false));
    }
}
