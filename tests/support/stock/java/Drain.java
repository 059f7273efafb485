package signpost.stock;

import module java.base;

import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;

/**
 * Reads a topic with a stock push consumer that does nothing with the messages.
 *
 * <p>Words: name servers. Each line on stdin is "GROUP TOPIC COUNT", and is answered with {"cpuMs":N,
 * "wallMs":N}, counted from the first message to the last. Ends when stdin does.
 */
public final class Drain {
    private Drain() {}

    static void main(String[] words) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", words[0]);
        Line.print("ready", true);
        Line.serve(order -> {
            String[] parts = order.split(" ");
            drain(parts[0], parts[1], Integer.parseInt(parts[2]));
        });
    }

    private static void drain(String group, String topic, int count) throws Exception {
        CountDownLatch first = new CountDownLatch(1);
        CountDownLatch all = new CountDownLatch(count);
        MessageListenerConcurrently listener = (messages, _) -> {
            first.countDown();
            messages.forEach(_ -> all.countDown());
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        };
        DefaultMQPushConsumer consumer = Consumers.start(() -> {
            DefaultMQPushConsumer one = new DefaultMQPushConsumer(group);
            one.subscribe(topic, "*");
            one.registerMessageListener(listener);
            return one;
        });
        first.await();
        long cpu = cpuMs();
        long wall = System.nanoTime();
        all.await();
        cpu = cpuMs() - cpu;
        wall = (System.nanoTime() - wall) / 1_000_000;
        consumer.shutdown();
        Line.print("cpuMs", cpu, "wallMs", wall);
    }

    private static long cpuMs() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toMillis();
    }
}
