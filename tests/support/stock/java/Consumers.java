package signpost.stock;

import module java.base;

import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/** Starts stock push consumers. */
final class Consumers {
    private static final int TRIES = 10;

    private Consumers() {}

    /**
     * Starts a consumer at the first message. A cold JVM on a busy machine may miss the deadline of its first request
     * for a route. That fails the start, and a consumer cannot be started twice. So {@code make} may be called again.
     */
    static DefaultMQPushConsumer start(Callable<DefaultMQPushConsumer> make) throws Exception {
        for (int tries = 1; ; tries++) {
            DefaultMQPushConsumer consumer = make.call();
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            try {
                consumer.start();
                return consumer;
            } catch (IllegalStateException unanswered) {
                consumer.shutdown();
                if (tries == TRIES) {
                    throw unanswered;
                }
            }
        }
    }
}
