package signpost.stock;

import module java.base;

import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * A stock producer and a stock push consumer of one topic, with the clients' own defaults but for
 * the intervals given and the time-out of a send.
 *
 * <p>Words: name servers (or http://HOST:PORT of an address server that knows them), topic, a name for both groups, milliseconds between two looks at the
 * route. A fifth word makes it one of several that take over these groups from each other, and
 * stands for NAME below. With ACCESS_KEY and SECRET_KEY in the environment both sign their requests.
 * On stdin, words separated by tabs:
 *
 * <pre>
 * send N PREFIX     sends N messages PREFIX-0, PREFIX-1, … one after the other
 * load RATE THREADS sends so many a second, named NAME-load-0, NAME-load-1, …, until
 *                   told to halt
 * halt              ends the load, after the sends that are under way
 * </pre>
 *
 * <p>On stdout, a line for each event: {"ready":true} once both have started,
 * {"sent":body,"broker":name,"status":text}, {"failed":body,"error":text},
 * {"received":body,"broker":name} and {"done":"send" or "halt"}. Ends when stdin does.
 */
public final class Traffic {
    private final String topic;
    private final String name;
    private final DefaultMQProducer producer;
    private final AtomicLong next = new AtomicLong();
    private final List<Thread> senders = new ArrayList<>();
    private volatile boolean halted;

    private Traffic(String topic, String name, DefaultMQProducer producer) {
        this.topic = topic;
        this.name = name;
        this.producer = producer;
    }

    static void main(String[] words) throws Exception {
        String nameServers = words[0];
        String topic = words[1];
        String name = words[2];
        int pollInterval = Integer.parseInt(words[3]);

        // What both clients take when nothing else is set.
        boolean isAddressServer = nameServers.startsWith("http://");
        System.setProperty(
            isAddressServer ? "rocketmq.namesrv.domain" : "rocketmq.namesrv.addr",
            nameServers.replace("http://", ""));
        String accessKey = System.getenv("ACCESS_KEY");
        RPCHook signing = accessKey == null
            ? null
            : new AclClientRPCHook(new SessionCredentials(accessKey, System.getenv("SECRET_KEY")));
        CompletableFuture<Void> ready = new CompletableFuture<>();
        MessageListenerConcurrently listener = (messages, context) -> {
            // A stored message may arrive before `start` returns, and "ready" must be the first line.
            ready.join();
            for (MessageExt message : messages) {
                Line.print(
                    "received", new String(message.getBody(), StandardCharsets.UTF_8),
                    "broker", context.getMessageQueue().getBrokerName());
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        };
        DefaultMQProducer producer = new DefaultMQProducer(name + "-producers", signing);
        producer.setPollNameServerInterval(pollInterval);
        boolean takesOver = words.length > 4;
        if (takesOver) {
            // A heartbeat that the client skips in a rebalance would stall the consumer for 30 s.
            producer.setHeartbeatBrokerInterval(pollInterval);
        }
        // Other JVMs may have all processors for seconds, so that a stock broker answers late.
        producer.setSendMsgTimeout(10_000);
        producer.start();
        Consumers.start(() -> {
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(
                name + "-consumers", signing, new AllocateMessageQueueAveragely());
            // Both get the same intervals, because they may share a client instance.
            consumer.setPollNameServerInterval(pollInterval);
            consumer.setHeartbeatBrokerInterval(producer.getHeartbeatBrokerInterval());
            consumer.subscribe(topic, "*");
            consumer.registerMessageListener(listener);
            return consumer;
        });
        Line.print("ready", true);
        ready.complete(null);

        Traffic traffic = new Traffic(topic, takesOver ? words[4] : name, producer);
        Line.serve(order -> traffic.obey(order.split("\t")));
    }

    private void obey(String[] order) throws InterruptedException {
        switch (order[0]) {
            case "send" -> {
                for (int n = 0; n < Integer.parseInt(order[1]); n++) {
                    send(order[2] + "-" + n);
                }
                Line.print("done", "send");
            }
            case "load" -> load(Integer.parseInt(order[1]), Integer.parseInt(order[2]));
            case "halt" -> {
                halted = true;
                for (Thread sender : senders) {
                    sender.join();
                }
                senders.clear();
                Line.print("done", "halt");
            }
            default -> throw new IllegalArgumentException(order[0]);
        }
    }

    private void load(int rate, int threads) {
        halted = false;
        long pause = 1_000_000_000L * threads / rate;
        for (int n = 0; n < threads; n++) {
            Thread sender = new Thread(() -> {
                long due = System.nanoTime();
                while (!halted) {
                    send(name + "-load-" + next.getAndIncrement());
                    // What a slow send held up is not made up for in a burst.
                    due = Math.max(due + pause, System.nanoTime());
                    LockSupport.parkNanos(due - System.nanoTime());
                }
            });
            senders.add(sender);
            sender.start();
        }
    }

    private void send(String body) {
        try {
            SendResult sent =
                producer.send(new Message(topic, body.getBytes(StandardCharsets.UTF_8)));
            Line.print(
                "sent", body,
                "broker", sent.getMessageQueue().getBrokerName(),
                "status", sent.getSendStatus().name());
        } catch (Exception error) {
            Line.print("failed", body, "error", error.toString());
        }
    }
}
