package adapter;

import java.lang.reflect.Modifier;
import java.util.HashSet;
import java.util.concurrent.Callable;
import org.objectweb.asm.ClassWriter;
import org.objectweb.asm.Opcodes;
import org.objectweb.asm.Type;

/** Answers calls by the method's name, in the shape of any class. */
public interface StandIn {
    /** The answer that makes a test not applicable. */
    Object UNKNOWN = new Object();

    Object answer(String method, Object[] args) throws Exception;

    static StandIn only(String name, Callable<Object> answer) {
        return (method, args) -> method.equals(name) ? answer.call() : UNKNOWN;
    }

    static StandIn behind(Object shape) throws Exception {
        return (StandIn) shape.getClass().getField("standIn").get(shape);
    }

    default <T> T as(Class<T> type) throws Exception {
        if (Modifier.isFinal(type.getModifiers())) {
            throw new NotApplicable("Java object: " + type.getSimpleName());
        }
        var unsafe = sun.misc.Unsafe.class.getDeclaredField("theUnsafe");
        unsafe.setAccessible(true);
        Object shape = ((sun.misc.Unsafe) unsafe.get(null)).allocateInstance(SHAPES.get(type));
        shape.getClass().getField("standIn").set(shape, this);
        return type.cast(shape);
    }

    ClassValue<Class<?>> SHAPES = new ClassValue<>() {
        @Override
        protected Class<?> computeValue(Class<?> type) {
            var out = new ClassWriter(ClassWriter.COMPUTE_MAXS);
            String name = Type.getInternalName(type);
            String simple = type.getSimpleName();
            out.visit(Opcodes.V17, Opcodes.ACC_PUBLIC, "shapes/" + simple, null,
                type.isInterface() ? "java/lang/Object" : name, type.isInterface() ? new String[] {name} : null);
            out.visitField(Opcodes.ACC_PUBLIC, "standIn", "Ladapter/StandIn;", null, null);
            var seen = new HashSet<String>();
            for (var method : type.getMethods()) {
                String descriptor = Type.getMethodDescriptor(method);
                boolean isFixed = (method.getModifiers() & (Modifier.STATIC | Modifier.FINAL)) != 0;
                if (isFixed || method.getDeclaringClass() == Object.class
                    || method.getName().contains("$default$") || !seen.add(method.getName() + descriptor)) {
                    continue;
                }
                Agent.forward(out.visitMethod(Opcodes.ACC_PUBLIC, method.getName(), descriptor, null, null),
                    Opcodes.ACC_PUBLIC, simple, method.getName(), descriptor);
            }
            byte[] bytes = out.toByteArray();
            return new ClassLoader() {
                Class<?> shape() {
                    return defineClass(null, bytes, 0, bytes.length);
                }
            }.shape();
        }
    };
}
