package signpost.stock;

import module java.base;

import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * A stock push consumer in each of the groups "concurrent" and "ordered".
 *
 * <p>Words: name servers, topic, this member's name, a directory. For each message it appends
 * {"member":name,"queueId":N,"queueOffset":N} to the file there that is named after the group. Ends
 * when stdin does.
 */
public final class Member {
    private Member() {}

    static void main(String[] words) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", words[0]);
        for (String group : List.of("concurrent", "ordered")) {
            OutputStream journal = new FileOutputStream(words[3] + "/" + group, true);
            start(group, words[1], consumer -> setUp(consumer, group, words[2], journal));
        }
        Line.print("joined", true);
        System.in.transferTo(OutputStream.nullOutputStream());
        Runtime.getRuntime().halt(0);
    }

    /** Starts a consumer at the first message. A cold JVM on a busy machine may miss the deadline of its first request. */
    static DefaultMQPushConsumer start(String group, String topic, Consumer<DefaultMQPushConsumer> setUp)
        throws Exception {
        for (int tries = 1; ; tries++) {
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(topic, "*");
            setUp.accept(consumer);
            try {
                consumer.start();
                return consumer;
            } catch (IllegalStateException unanswered) {
                consumer.shutdown();
                if (tries == 10) {
                    throw unanswered;
                }
            }
        }
    }

    private static void setUp(DefaultMQPushConsumer consumer, String group, String member, OutputStream journal) {
        consumer.setPersistConsumerOffsetInterval(1000);
        // The test's broker forgets a silent member sooner than the default heartbeats come.
        consumer.setHeartbeatBrokerInterval(2000);
        if (group.equals("ordered")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, _) -> {
                note(journal, member, messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, _) -> {
                note(journal, member, messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
    }

    /** Each line is one write, so that the lines of several processes do not mix. */
    private static void note(OutputStream journal, String member, List<MessageExt> messages) {
        for (MessageExt message : messages) {
            String line = "{\"member\":\"" + member + "\",\"queueId\":" + message.getQueueId()
                + ",\"queueOffset\":" + message.getQueueOffset() + "}\n";
            try {
                journal.write(line.getBytes(StandardCharsets.UTF_8));
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }
}
