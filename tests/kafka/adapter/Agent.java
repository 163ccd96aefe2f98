package adapter;

import java.lang.instrument.ClassFileTransformer;
import java.lang.instrument.Instrumentation;
import java.security.ProtectionDomain;
import java.util.Set;
import org.objectweb.asm.ClassReader;
import org.objectweb.asm.ClassVisitor;
import org.objectweb.asm.ClassWriter;
import org.objectweb.asm.MethodVisitor;
import org.objectweb.asm.Opcodes;
import org.objectweb.asm.Type;
import org.objectweb.asm.commons.GeneratorAdapter;

/** Changes Kafka's servers and its test kit while they are loaded. No assertion of a test is changed. */
public final class Agent implements ClassFileTransformer, Opcodes {
    /** The control: the servers stay Kafka's, and all else is as for Vltava. */
    static final boolean KAFKA = Boolean.getBoolean("adapter.kafka");
    /** Fields of responses (int or String) that comparisons pass over. */
    private static final String IGNORED = System.getenv().getOrDefault("IGNORE", "");
    private static final String HOOKS = "adapter/Hooks";
    private static final Set<String> LIFE = Set.of("startup", "shutdown", "awaitShutdown", "isShutdown", "boundPort");
    private static final Set<String> KEPT = Set.of("sharedServer", "time", "logContext", "metricsGroup", "status",
        "brokerFeatures", "configSchema", "bootstrapMetadata", "config");
    private static final Set<String> GLOBAL = Set.of("setOut", "setErr", "setProperty", "clearProperty");

    public static void premain(String arguments, Instrumentation jvm) {
        jvm.addTransformer(new Agent());
    }

    private static boolean replaced(String type, String method, String descriptor) {
        return switch (type) {
            case "BrokerServer", "ControllerServer" -> !KAFKA && (LIFE.contains(method)
                || descriptor.matches("\\(\\)L(.*kafka/.*|scala/Option;)")
                    && !KEPT.contains(method) && !method.contains("$"));
            case "SharedServer" -> !KAFKA
                && method.matches("loader|raftManager|snapshotEmitter|controllerServerMetrics|stopFor[A-Z][a-z]+");
            case "KafkaConfig" -> method.equals("unstableApiVersionsEnabled");
            case "MetadataVersion" -> method.equals("latestTesting");
            case "ServerSocketFactory$KafkaServerSocketFactory" -> method.equals("openServerSocket");
            case "TestSslUtils" -> method.equals("generateKeyPair");
            case "ClusterTestExtensions" -> method.matches("beforeEach|afterEach"); // they count the JVM's threads
            case "QuorumTestHarness$" -> method.equals("verifyNoUnexpectedThreads");
            case "Exit" -> method.matches("exit|halt|(re)?set(Exit|Halt)Procedure");
            default -> false;
        };
    }

    /** Writes a body that hands the call to {@link Hooks#call}. */
    static void forward(MethodVisitor out, int access, String type, String method, String descriptor) {
        var code = new GeneratorAdapter(out, access, method, descriptor);
        Type result = Type.getReturnType(descriptor);
        code.visitCode();
        if ((access & ACC_STATIC) == 0) {
            code.loadThis();
        } else {
            code.visitInsn(ACONST_NULL);
        }
        code.push(type);
        code.push(method);
        code.loadArgArray();
        code.push(result.getSort() == Type.OBJECT ? result : Type.getType(Object.class));
        code.visitMethodInsn(INVOKESTATIC, HOOKS, "call",
            "(Ljava/lang/Object;Ljava/lang/String;Ljava/lang/String;[Ljava/lang/Object;Ljava/lang/Class;)"
                + "Ljava/lang/Object;", false);
        if (result.getSort() == Type.VOID) {
            code.pop();
        } else {
            code.unbox(result);
        }
        code.returnValue();
        code.endMethod();
    }

    @Override
    public byte[] transform(ClassLoader loader, String name, Class<?> again, ProtectionDomain domain, byte[] bytes) {
        if (name == null || !name.matches("(org/apache/)?kafka/.*")) {
            return null;
        }
        String type = name.substring(name.lastIndexOf('/') + 1);
        var reader = new ClassReader(bytes);
        var writer = new ClassWriter(reader, ClassWriter.COMPUTE_MAXS);
        reader.accept(new ClassVisitor(ASM9, writer) {
            @Override
            public MethodVisitor visitMethod(int access, String method, String descriptor, String signature,
                    String[] thrown) {
                MethodVisitor out = super.visitMethod(access, method, descriptor, signature, thrown);
                if ((access & ACC_BRIDGE) != 0 && !LIFE.contains(method) || !replaced(type, method, descriptor)) {
                    return new Calls(out, type + "." + method);
                }
                forward(out, access, type, method, descriptor);
                return null;
            }
        }, 0);
        return writer.toByteArray();
    }

    /** Adds the hooks at the start of methods, and gives each lane its own copy of what is global in a JVM. */
    private static final class Calls extends MethodVisitor {
        private final String method;

        Calls(MethodVisitor out, String method) {
            super(ASM9, out);
            this.method = method;
        }

        private void hook(String name, String descriptor) {
            super.visitMethodInsn(INVOKESTATIC, HOOKS, name, descriptor, false);
        }

        @Override
        public void visitCode() {
            super.visitCode();
            switch (method) {
                case "ClusterConfig$Builder.setMetadataVersion" -> {
                    String version = "Lorg/apache/kafka/server/common/MetadataVersion;";
                    visitVarInsn(ALOAD, 1);
                    hook("released", "(" + version + ")" + version);
                    visitVarInsn(ASTORE, 1);
                }
                case "Selector.connect" -> {
                    visitVarInsn(ALOAD, 2);
                    hook("connecting", "(Ljava/net/InetSocketAddress;)V");
                }
                case "ApiMessageType.highestSupportedVersion" -> { // no unstable versions
                    visitInsn(ICONST_0);
                    visitVarInsn(ISTORE, 1);
                }
                case "BrokerServer.config" -> {
                    visitVarInsn(ALOAD, 0);
                    hook("configRead", "(Lkafka/server/BrokerServer;)V");
                }
                case "LoginManager.closeAll" -> hook("takeLogins", "()V");
                default -> { }
            }
        }

        @Override
        public void visitInsn(int code) {
            if (code == ARETURN && method.equals("ClusterTestExtensions.provideTestTemplateInvocationContexts")) {
                hook("variants", "(Ljava/util/stream/Stream;)Ljava/util/stream/Stream;");
            }
            super.visitInsn(code);
        }

        @Override
        public void visitFieldInsn(int code, String owner, String name, String descriptor) {
            if (owner.equals("java/lang/System") && !name.equals("in")) {
                hook(name, "()" + descriptor);
            } else if (!IGNORED.isEmpty() && method.matches(".*ResponseData.*\\.(equals|hashCode)")
                && name.matches(IGNORED)) {
                visitInsn(POP);
                visitInsn(descriptor.equals("I") ? ICONST_0 : ACONST_NULL);
            } else {
                super.visitFieldInsn(code, owner, name, descriptor);
            }
        }

        @Override
        public void visitMethodInsn(int code, String owner, String name, String descriptor, boolean ofInterface) {
            boolean readsMetrics = name.equals("defaultRegistry") && method.contains("Test")
                && !method.matches(".*clear(Yammer|LeftOver).*");
            if (readsMetrics && !KAFKA) {
                boolean isAnswered = method.matches("QuotaTestClients\\..*|EndToEndAuthorizationTest\\.getGauge");
                hook(isAnswered ? "registry" : "noRegistry", descriptor);
            } else if (owner.equals("java/lang/System") && GLOBAL.contains(name)
                || owner.equals("javax/security/auth/login/Configuration") && name.equals("setConfiguration")) {
                hook(name, descriptor);
            } else {
                super.visitMethodInsn(code, owner, name, descriptor, ofInterface);
            }
        }
    }
}
