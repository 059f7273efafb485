package signpost.stock;

import module java.base;

/**
 * Runs a stock program, unchanged, and ends with whoever started it: when stdin ends, so does this
 * process. A test that was killed leaves no brokers behind.
 *
 * <p>Words: the program's main class, then its own words.
 */
public final class Attached {
    private Attached() {}

    static void main(String[] words) throws Exception {
        Thread.ofPlatform().name("stdin").daemon().start(Attached::endWithStdin);
        String[] rest = Arrays.copyOfRange(words, 1, words.length);
        Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) rest);
    }

    private static void endWithStdin() {
        try {
            System.in.transferTo(OutputStream.nullOutputStream());
        } catch (IOException _) {
            // As good as its end.
        }
        Runtime.getRuntime().halt(0);
    }
}
