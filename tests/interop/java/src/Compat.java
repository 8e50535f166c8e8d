import static java.util.stream.IntStream.range;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/**
 * Typical uses of Kafka, for any version of the Java client. It has the scenarios, names and exit statuses of
 * {@code compat/scenarios.py}: 0 for a pass, 1 if the broker lacks something, 3 if the client lacks the feature.
 * A line of output gives the details.
 */
public final class Compat {
    private static final int RECORDS = 200;
    private static final int PHASE_RECORDS = 120;
    private static final int GROUP_PARTITIONS = 6;
    /** How often a group of 1, 3 and then 2 members may rebalance, and so redeliver uncommitted records. */
    private static final int MAX_REBALANCES = 6;
    /** The records with timestamps start an hour ago, well within any limit. */
    private static final long FIRST_TIMESTAMP = System.currentTimeMillis() - 3_600_000;

    private interface Feature {
        void run(Client client) throws Exception;
    }

    private static final Map<String, Feature> FEATURES = new LinkedHashMap<>();

    static {
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            FEATURES.put(codec, client -> withCodec(client, codec));
        }
        FEATURES.put("first", Compat::first);
        FEATURES.put("groups", Compat::groups);
        FEATURES.put("static", Compat::staticMembers);
        FEATURES.put("cooperative", Compat::cooperative);
        FEATURES.put("restart", Compat::restart);
        FEATURES.put("seek", Compat::seek);
        FEATURES.put("times", Compat::times);
        FEATURES.put("admin", Compat::admin);
        FEATURES.put("lag", Compat::lag);
    }

    private Compat() {}

    public static void main(String[] arguments) {
        if (arguments.length == 4 && List.of("produce", "consume").contains(arguments[1])) {
            if (arguments[1].equals("produce")) {
                Pipe.produce(arguments[0], arguments[2]);
            } else {
                Pipe.consume(arguments[0], arguments[2]);
            }
            return;
        }
        if (arguments.length == 4 && arguments[1].equals("follow")) {
            for (String cursor : arguments[2].split(",")) {
                new Thread(() -> Pipe.follow(arguments[0], cursor)).start();
            }
            return;
        }
        boolean reads = arguments.length == 4 && arguments[1].equals("read");
        if (!reads && (arguments.length != 2 || !FEATURES.containsKey(arguments[1]))) {
            System.err.println("usage: PROGRAM BOOTSTRAP " + FEATURES.keySet());
            System.exit(2);
        }
        try (Client client = new Client(arguments[0])) {
            if (reads) {
                readNumbers(client, arguments[2], Integer.parseInt(arguments[3]));
            } else {
                FEATURES.get(arguments[1]).run(client);
            }
        } catch (NotInClient reason) {
            System.out.println(reason.getMessage());
            System.exit(3);
        } catch (Missing missing) {
            System.out.println(missing.getMessage());
            System.exit(1);
        } catch (Exception error) {
            System.out.println(error);
            System.exit(1);
        }
        System.exit(0);
    }

    /** Read an existing topic. Partition 0 must hold the numbers from 0 up, each at the offset that equals it. */
    private static void readNumbers(Client client, String topic, int count) {
        List<ConsumerRecord<String, String>> found = client.read(topic, 0, count);
        for (int i = 0; i < count; i++) {
            Missing.require(
                    i < found.size() && found.get(i).offset() == i && found.get(i).value().equals("" + i),
                    found.size() + " read, first wrong: " + i);
        }
    }

    private static List<String> numbered(int count) {
        return range(0, count).mapToObj(number -> "record " + number).toList();
    }

    private static void withCodec(Client client, String codec) throws Exception {
        String topic = Client.newName("codec");
        client.createTopic(topic, 1);
        client.produce(topic, 0, numbered(RECORDS), codec, null);
        List<String> values = client.read(topic, 0, RECORDS).stream().map(ConsumerRecord::value).toList();
        Missing.require(values.equals(numbered(RECORDS)), "other records than were sent");
    }

    private static void first(Client client) throws Exception {
        Party party = new Party(client, 1);
        party.sends(10);
        party.joins();
        party.until(() -> !party.seen.isEmpty(), "a record");
        party.ends();
    }

    private static void groups(Client client) throws Exception {
        Party party = new Party(client, GROUP_PARTITIONS);
        party.joins();
        party.sends(PHASE_RECORDS);
        party.settles();
        party.readsAll();
        var committedByOne = Map.copyOf(party.seen);
        party.joins();
        party.joins();
        party.sends(PHASE_RECORDS);
        party.settles();
        party.sends(PHASE_RECORDS);
        party.readsAll();
        var committedByThree = Map.copyOf(party.seen);
        party.leaves(party.members.get(0));
        party.sends(PHASE_RECORDS);
        party.settles();
        party.readsAll();
        party.ends();
        Missing.require(party.seen.entrySet().containsAll(committedByOne.entrySet())
            && party.seen.entrySet().containsAll(committedByThree.entrySet()), "no record again that was committed");
        Missing.require(party.seen.values().stream().allMatch(count -> count <= 1 + MAX_REBALANCES),
            "records that came oftener than rebalances explain");
    }

    private static void staticMembers(Client client) throws Exception {
        Party party = new Party(client, 4);
        Member stays = party.joins("stays", false);
        party.settles();
        Member goes = party.joins("goes", false);
        party.settles();
        party.sends(40);
        party.readsAll();
        var owned = new TreeSet<>(goes.owned);
        int rebalances = stays.rebalances;
        party.leaves(goes);
        Member comesBack = party.joins("goes", false);
        party.settles();
        party.sends(40);
        party.readsAll();
        Missing.require(comesBack.owned.equals(owned), "the partitions it had before");
        Missing.require(stays.rebalances == rebalances, "no rebalance for the other member");
        party.ends();
    }

    private static void cooperative(Client client) throws Exception {
        Party party = new Party(client, 4);
        Member first = party.joins(null, true);
        party.settles();
        party.sends(40);
        party.readsAll();
        party.joins(null, true);
        party.settles();
        Missing.require(first.lost.size() == 2, "two partitions revoked, not " + first.lost.size());
        party.sends(40);
        party.readsAll();
        party.ends();
    }

    private static void restart(Client client) throws Exception {
        Party party = new Party(client, 1);
        withCommittedOffset(party, 40);
        party.sends(40);
        party.seen.clear();
        party.joins();
        party.until(() -> party.seen.containsKey("record 79"), "the records after the committed offset");
        Missing.require(party.seen.size() == 40 && !party.seen.containsKey("record 39"),
            "just the records after the committed offset");
        party.ends();
    }

    private static void seek(Client client) throws Exception {
        String topic = Client.newName("seek");
        client.createTopic(topic, 1);
        client.produce(topic, 0, numbered(RECORDS), "none", null);
        for (int start : List.of(150, 0, 77)) {
            var records = client.read(topic, start, 20);
            List<Long> offsets = records.stream().map(ConsumerRecord::offset).toList();
            Missing.require(offsets.equals(range(start, start + 20).mapToObj(Long::valueOf).toList()),
                "offsets from " + start);
            List<String> values = records.stream().map(ConsumerRecord::value).toList();
            Missing.require(values.equals(numbered(RECORDS).subList(start, start + 20)), "records from " + start);
        }
    }

    private static void times(Client client) throws Exception {
        String topic = Client.newName("times");
        client.createTopic(topic, 1);
        client.produce(topic, 0, numbered(20), "none", FIRST_TIMESTAMP);
        long[][] expected = {{-5000, 0}, {0, 0}, {1, 1}, {7000, 7}, {18_001, 19}, {19_001, -1}};
        for (long[] each : expected) {
            long found = new Offsets(client, topic).at(FIRST_TIMESTAMP + each[0]);
            Missing.require(found == each[1],
                "offset " + each[1] + " for the time " + each[0] + " ms after the first, not " + found);
        }
    }

    /** Make the group commit in partition 0, then close. */
    private static void withCommittedOffset(Party party, int count) throws Exception {
        party.joins();
        party.sends(count);
        party.readsAll();
        party.ends();
    }

    private static void admin(Client client) throws Exception {
        Party party = new Party(client, 1);
        withCommittedOffset(party, 20);
        List<String> failed = new ArrayList<>();
        var calls = new AdminCalls(client, party.topic, party.group).inOrder();
        calls.forEach((name, call) -> {
            try {
                call.call();
            } catch (Exception error) {
                failed.add(name + " (" + error + ")");
            }
        });
        Missing.require(failed.isEmpty(), String.join("; ", failed));
        System.out.println(String.join(", ", calls.keySet()));
    }

    private static void lag(Client client) throws Exception {
        Party party = new Party(client, 1);
        withCommittedOffset(party, 20);
        party.sends(15);
        long found = new Offsets(client, party.topic).end() - client.committed(party.group, party.topic);
        Missing.require(found == 15, "a lag of 15, not " + found);
    }
}
