package signpost.stock;

import module java.base;

import org.apache.rocketmq.client.QueryResult;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.RequestCallback;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * What applications do with stock clients besides sending and listening.
 *
 * <p>Words: name servers, and a prefix for all names. Each line of stdin names things to do at the
 * same time, separated by tabs. It is answered, when all are done, by a line with what came of each,
 * or its error with all causes, and how long it took: {"lite-pull":"12 polled","lite-pull-ms":840}.
 * Ends when stdin does.
 */
public final class Everyday {
    private static final int MESSAGES = 12;

    private final String prefix;
    private final DefaultMQProducer producer;
    private final AtomicInteger clients = new AtomicInteger();

    private Everyday(String prefix) throws Exception {
        this.prefix = prefix;
        producer = new DefaultMQProducer(prefix + "-producers");
        start(producer);
    }

    /** The first send loads classes and creates its topic, which can take more than the usual 3 s. */
    private static void start(DefaultMQProducer producer) throws Exception {
        producer.setSendMsgTimeout(10_000);
        producer.setMqClientApiTimeout(10_000);
        producer.start();
    }

    static void main(String[] words) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", words[0]);
        Everyday everyday = new Everyday(words[1]);
        Line.print("ready", true);
        Line.serve(line -> {
            List<Object> answer = Collections.synchronizedList(new ArrayList<>());
            // Closing it waits for all of them.
            try (var threads = Executors.newCachedThreadPool()) {
                for (String thing : line.split("\t")) {
                    threads.execute(() -> answer.addAll(everyday.timed(thing)));
                }
            }
            Line.print(answer.toArray());
        });
    }

    private List<Object> timed(String thing) {
        long began = System.nanoTime();
        String said;
        try {
            said = does(thing);
        } catch (Exception error) {
            said = causes(error);
        }
        return List.of(thing, said, thing + "-ms", (System.nanoTime() - began) / 1_000_000);
    }

    private static String causes(Throwable error) {
        StringBuilder all = new StringBuilder();
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            all.append(cause).append('\n');
        }
        return all.toString();
    }

    private String does(String thing) throws Exception {
        return switch (thing) {
            case "lite-pull" -> litePull();
            case "trace" -> trace();
            case "reset" -> reset();
            case "poison-in-order" -> poisonInOrder();
            case "broker-shares-out" -> brokerSharesOut();
            case "transaction" -> transaction();
            case "request" -> request();
            case "sql92" -> sql92();
            default -> throw new IllegalArgumentException(thing);
        };
    }

    /** A topic with a few messages. */
    private String made(String name) throws Exception {
        String topic = prefix + "-" + name;
        for (int n = 0; n < MESSAGES; n++) {
            producer.send(new Message(topic, bytes("m" + n)));
        }
        return topic;
    }

    private DefaultMQPushConsumer consumer(String name) {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(prefix + "-" + name + "-group");
        consumer.setInstanceName("consumer" + clients.getAndIncrement());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        return consumer;
    }

    private static MessageListenerConcurrently into(Set<String> got) {
        return (messages, _) -> {
            for (MessageExt message : messages) {
                got.add(text(message) + " at " + System.nanoTime());
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        };
    }

    private String litePull() throws Exception {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(prefix + "-lite-group");
        consumer.setInstanceName("consumer" + clients.getAndIncrement());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(made("lite"), "*");
        consumer.start();
        Set<String> got = new TreeSet<>();
        for (long end = end(40); got.size() < MESSAGES && System.nanoTime() < end; ) {
            consumer.poll(1000).forEach(message -> got.add(text(message)));
        }
        consumer.shutdown();
        return got.size() + " polled";
    }

    /** Sends with tracing, and looks for the trace by the message's id. */
    private String trace() throws Exception {
        DefaultMQProducer traced = new DefaultMQProducer(prefix + "-traced", null, true, null);
        traced.setInstanceName("traced");
        start(traced);
        String id = traced.send(new Message(made("trace"), bytes("traced"))).getMsgId();
        DefaultMQAdminExt admin = admin();
        String found = "no trace";
        for (long end = end(30); !found.equals("traced") && System.nanoTime() < end; Thread.sleep(200)) {
            try {
                QueryResult traces = admin.queryMessage("RMQ_SYS_TRACE_TOPIC", id, 1, 0, Long.MAX_VALUE);
                found = traces.getMessageList().isEmpty() ? "no trace" : "traced";
            } catch (MQClientException notYet) {
                found = notYet.toString();
            }
        }
        admin.shutdown();
        traced.shutdown();
        return found;
    }

    /** A group that has read all is set back while it listens. */
    private String reset() throws Exception {
        String topic = made("reset");
        DefaultMQPushConsumer consumer = consumer("reset");
        Set<String> got = Collections.newSetFromMap(new ConcurrentHashMap<>());
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener(into(got));
        consumer.start();
        // A client whose first question for the route was not answered in time asks again after 30 s.
        waitUntil(40, () -> got.size() >= MESSAGES);
        int first = got.size();
        DefaultMQAdminExt admin = admin();
        int queues = admin.resetOffsetByTimestamp(topic, consumer.getConsumerGroup(), 0, true).size();
        waitUntil(45, () -> got.size() >= 2 * MESSAGES);
        admin.shutdown();
        consumer.shutdown();
        return first + " read, " + queues + " queues reset, " + (got.size() - first) + " read again";
    }

    /** An ordered consumer gives a message up; the next one comes all the same. */
    private String poisonInOrder() throws Exception {
        String topic = prefix + "-ordered";
        // The topic has one queue, which keeps the order. A queue selector would too, but its sends are not retried.
        DefaultMQProducer sender = new DefaultMQProducer(prefix + "-ordered-producers");
        sender.setDefaultTopicQueueNums(1);
        start(sender);
        for (String body : List.of("poison", "healthy")) {
            sender.send(new Message(topic, bytes(body)));
        }
        DefaultMQPushConsumer consumer = consumer("ordered");
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        consumer.setMaxReconsumeTimes(1);
        consumer.setConsumeMessageBatchMaxSize(1);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            String body = text(messages.getFirst());
            got.add(body);
            context.setSuspendCurrentQueueTimeMillis(100);
            return body.equals("poison")
                ? ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT
                : ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        waitUntil(40, () -> got.contains("healthy"));
        consumer.shutdown();
        return String.join(" ", got);
    }

    /** Only 5.x can be told to. */
    private String brokerSharesOut() throws Exception {
        DefaultMQPushConsumer consumer = consumer("shared-out");
        DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class)
            .invoke(consumer, false);
        Set<String> got = Collections.newSetFromMap(new ConcurrentHashMap<>());
        consumer.subscribe(made("shared-out"), "*");
        consumer.registerMessageListener(into(got));
        consumer.start();
        waitUntil(40, () -> got.size() >= MESSAGES);
        consumer.shutdown();
        return got.size() + " received";
    }

    private String transaction() throws Exception {
        String topic = made("transaction");
        TransactionMQProducer sender = new TransactionMQProducer(prefix + "-transactions");
        sender.setInstanceName("transactions" + clients.getAndIncrement());
        sender.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object none) {
                return LocalTransactionState.COMMIT_MESSAGE;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return LocalTransactionState.COMMIT_MESSAGE;
            }
        });
        start(sender);
        // It ends with the process: the shutdown of 5.x takes three seconds.
        return sender.sendMessageInTransaction(new Message(topic, bytes("x")), null).toString();
    }

    /** Uses a callback, because the blocking form wakes its caller before it stores the cause of a failure. */
    private String request() throws Exception {
        CompletableFuture<String> outcome = new CompletableFuture<>();
        producer.request(new Message(made("request"), bytes("?")), new RequestCallback() {
            @Override
            public void onSuccess(Message reply) {
                outcome.complete("accepted");
            }

            @Override
            public void onException(Throwable error) {
                outcome.completeExceptionally(error);
            }
        }, 10_000);
        return outcome.get();
    }

    private String sql92() throws Exception {
        String topic = made("sql92");
        DefaultMQPushConsumer consumer = consumer("sql92-" + clients.getAndIncrement());
        // A start that fails shuts its client down, which in 5.x takes up to three seconds.
        // A client that others use too stays.
        consumer.setInstanceName(producer.getInstanceName());
        consumer.subscribe(topic, MessageSelector.bySql("a > 1"));
        consumer.registerMessageListener(into(Collections.emptySet()));
        consumer.start();
        consumer.shutdown();
        return "started";
    }

    private DefaultMQAdminExt admin() throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt(5_000);
        admin.setInstanceName("admin" + clients.getAndIncrement());
        admin.start();
        return admin;
    }

    private static void waitUntil(int seconds, BooleanSupplier isDone) throws InterruptedException {
        for (long end = end(seconds); !isDone.getAsBoolean() && System.nanoTime() < end; ) {
            Thread.sleep(50);
        }
    }

    private static long end(int seconds) {
        return System.nanoTime() + seconds * 1_000_000_000L;
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static String text(MessageExt message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }
}
