import io.nats.client.*;
import io.nats.client.api.*;
import io.nats.client.impl.ErrorListenerConsoleImpl;

/** Worker with jnats for scripts/failover, which describes its roles and its output. */
public class Worker {
    static final long INTERVAL_MILLIS = 50;

    interface Call {
        void run(int number) throws Exception;
    }

    /** Prints all errors and warnings of the library. */
    static class Errors extends ErrorListenerConsoleImpl {
        @Override
        public String supplyMessage(String label, Connection from, Consumer of, Subscription sub, Object... pairs) {
            return "connection error " + super.supplyMessage(label, null, null, sub, pairs);
        }

        @Override
        public void flowControlProcessed(Connection from, JetStreamSubscription sub, String to, FlowControlSource by) {}
    }

    static void print(String role, Object event) {
        System.out.println(role + " " + event);
    }

    static void work(String role, Message job) {
        print(role, new String(job.getData()));
        job.ack();
    }

    /** Starts a thread that calls a function for ever, and prints its errors. */
    static void repeat(String role, Call call) {
        new Thread(() -> {
            for (int number = 1; ; number++) {
                try {
                    Thread.sleep(INTERVAL_MILLIS);
                    call.run(number);
                } catch (Exception error) {
                    print(role, "error " + error);
                }
            }
        }).start();
    }

    public static void main(String[] urls) throws Exception {
        ConnectionListener listener = (from, event) -> {
            switch (event) {
                case DISCONNECTED -> print("connection", "down");
                case RECONNECTED -> print("connection", "up");
                default -> {}
            }
        };
        Connection connection = Nats.connect(Options.builder().servers(urls).noRandomize()
            .connectionListener(listener).errorListener(new Errors()).build());
        JetStream js = connection.jetStream();
        KeyValue bucket = connection.keyValue("KEYS");

        js.getConsumerContext("JOBS", "java-consume").consume(job -> work("consume", job));

        ConsumerContext fetched = js.getConsumerContext("JOBS", "java-fetch");
        repeat("fetch", number -> {
            try (FetchConsumer batch = fetched.fetch(FetchConsumeOptions.DEFAULT_FETCH_OPTIONS)) {
                for (Message job; (job = batch.nextMessage()) != null; ) {
                    work("fetch", job);
                }
            }
        });

        js.getStreamContext("KV_KEYS").createOrderedConsumer(new OrderedConsumerConfiguration())
            .consume(message -> print("ordered", new String(message.getData())));

        bucket.watchAll(new KeyValueWatcher() {
            public void watch(KeyValueEntry entry) {
                print("watch", entry.getValueAsString());
            }

            public void endOfData() {}
        });

        repeat("get", number -> print("get", bucket.get("0") == null ? "error the key is missing" : number));
        repeat("publish", number -> {
            js.publish("RESULTS", new byte[0]);
            print("publish", number);
        });
    }
}
