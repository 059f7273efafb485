package signpost.stock;

import module java.base;

import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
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
            Consumers.start(() -> consumer(group, words[1], words[2], journal));
        }
        Line.print("joined", true);
        System.in.transferTo(OutputStream.nullOutputStream());
        Runtime.getRuntime().halt(0);
    }

    private static DefaultMQPushConsumer consumer(String group, String topic, String member, OutputStream journal)
        throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.subscribe(topic, "*");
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
        return consumer;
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
