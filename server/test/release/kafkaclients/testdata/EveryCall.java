import java.io.FileReader;
import java.lang.reflect.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;

/**
 * Calls each method of Admin that is no shorthand for another, and prints its outcome. Arguments: brokers, a file with
 * settings. The topic t exists.
 */
public class EveryCall {
    static final TopicPartition PARTITION = new TopicPartition("t", 0);

    /** An argument is the first of these that has its type. */
    static final List<Object> SAMPLES = List.of("t", 1, 0L, new byte[] {1}, Duration.ofSeconds(30), Uuid.randomUuid(), PARTITION,
        new NewTopic("new", 1, (short) 1), TopicCollection.ofTopicNames(List.of("t")), new TopicPartitionReplica("t", 0, 1),
        new AclBinding(new ResourcePattern(ResourceType.TOPIC, "t", PatternType.PREFIXED),
            new AccessControlEntry("User:t", "*", AclOperation.READ, AclPermissionType.ALLOW)),
        AclBindingFilter.ANY, new ConfigResource(ConfigResource.Type.TOPIC, "t"), ConfigResource.Type.TOPIC,
        new AlterConfigOp(new ConfigEntry("retention.ms", "-1"), AlterConfigOp.OpType.SET), NewPartitions.increaseTo(2),
        RecordsToDelete.beforeOffset(0), ElectionType.PREFERRED, new NewPartitionReassignment(List.of(1)), new OffsetAndMetadata(0),
        OffsetSpec.earliestLocal(), ClientQuotaFilter.all(),
        new ClientQuotaAlteration(new ClientQuotaEntity(Map.of("user", "t")), List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1e6))),
        new UserScramCredentialUpsertion("t", new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), "x"),
        new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE), new AbortTransactionSpec(PARTITION, 1, (short) 0, 0),
        new RaftVoterEndpoint("CONTROLLER", "controller.invalid", 1), new Metrics().metrics().values().iterator().next(),
        new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("m"))));

    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(args[1]));
        settings.put("bootstrap.servers", args[0]);
        Admin admin = Admin.create(settings);
        List<String> last = List.of("describeTransactions", "deleteConsumerGroupOffsets", "deleteStreamsGroupOffsets",
            "deleteConsumerGroups", "deleteShareGroups", "deleteStreamsGroups", "deleteTopics", "close");
        Method[] methods = Admin.class.getMethods();
        Arrays.sort(methods, Comparator.comparing((Method m) -> last.indexOf(m.getName())).thenComparing(Method::getName));
        for (Method method : methods) {
            if (!Modifier.isAbstract(method.getModifiers())) {
                continue;
            }
            List<Object> arguments = new ArrayList<>();
            for (Type type : method.getGenericParameterTypes()) {
                arguments.add(sample(type));
            }
            String outcome = "answered";
            try {
                await(method.invoke(admin, arguments.toArray()));
            } catch (ExecutionException | InvocationTargetException e) {
                outcome = e.getCause().getClass().getSimpleName();
            }
            System.out.println("call " + method.getName() + " " + outcome);
        }
    }

    static Object sample(Type type) throws Exception {
        if (type instanceof ParameterizedType generic) {
            Type raw = generic.getRawType();
            Object first = sample(generic.getActualTypeArguments()[0]);
            if (raw == Map.class) {
                return Map.of(first, sample(generic.getActualTypeArguments()[1]));
            }
            return raw == Optional.class ? Optional.of(first) : raw == Set.class ? Set.of(first) : List.of(first);
        }
        Class<?> wanted = type == int.class ? Integer.class : (Class<?>) type;
        for (Object sample : SAMPLES) {
            if (wanted.isInstance(sample)) {
                return sample;
            }
        }
        return wanted.getConstructor().newInstance();
    }

    /** Waits for all futures of a result. */
    static void await(Object result) throws Exception {
        if (result == null) {
            return;
        }
        for (Method getter : result.getClass().getMethods()) {
            if (getter.getReturnType() == KafkaFuture.class && getter.getParameterCount() == 0
                    && getter.invoke(result) instanceof KafkaFuture<?> future) {
                future.get();
            }
        }
    }
}
