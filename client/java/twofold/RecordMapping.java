package twofold;

import java.lang.invoke.MethodType;
import java.lang.reflect.Constructor;
import java.lang.reflect.RecordComponent;
import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;

/** Rows as records, with one column for each component. */
final class RecordMapping<T extends Record> implements Mapping<T> {
    private final RecordComponent[] components;
    private final Class<?>[] boxedTypes;
    private final Constructor<T> constructor;

    RecordMapping(Class<T> type) {
        components = type.getRecordComponents();
        Class<?>[] types = Arrays.stream(components).map(RecordComponent::getType).toArray(Class<?>[]::new);
        boxedTypes = MethodType.methodType(void.class, types).wrap().parameterArray();
        try {
            constructor = type.getDeclaredConstructor(types);
        } catch (NoSuchMethodException error) {
            throw unwrapped(error);
        }
        constructor.setAccessible(true);
        for (RecordComponent component : components) {
            component.getAccessor().setAccessible(true);
        }
    }

    /** The column of each component. Opening the table reports those that do not exist. */
    List<String> columns(Collection<String> existing) {
        return Arrays.stream(components).map(component -> {
            Column annotation = component.getAnnotation(Column.class);
            String name = component.getName();
            var similar = existing.stream().filter(column -> column.replace("_", "").equalsIgnoreCase(name)).toList();
            return annotation != null ? annotation.value() : similar.size() == 1 ? similar.get(0) : name;
        }).toList();
    }

    @Override
    public T read(List<String> columns, Object[] values) {
        for (int at = 0; at < values.length; at++) {
            Object value = values[at];
            if (value == null ? components[at].getType().isPrimitive() : !boxedTypes[at].isInstance(value)) {
                values[at] = converted(value, boxedTypes[at]);
                if (values[at] == null) {
                    String found = value == null ? "NULL" : value.getClass().getSimpleName() + " value";
                    throw new ClassCastException(
                            "the " + found + " in column `" + columns.get(at) + "` does not fit " + components[at]);
                }
            }
        }
        try {
            return constructor.newInstance(values);
        } catch (ReflectiveOperationException error) {
            throw unwrapped(error);
        }
    }

    @Override
    public List<Term> write(List<String> columns, T row) {
        var terms = new ArrayList<Term>(components.length);
        try {
            for (int at = 0; at < components.length; at++) {
                terms.add(new Term(columns.get(at), Term.SET, components[at].getAccessor().invoke(row)));
            }
        } catch (ReflectiveOperationException error) {
            throw unwrapped(error);
        }
        return terms;
    }

    /** The same value in another type, or null if that would lose anything. */
    private static Object converted(Object value, Class<?> type) {
        if (value instanceof Long number) {
            return integer(number, type);
        } else if (value instanceof BigInteger number && number.bitLength() < Long.SIZE) {
            return integer(number.longValue(), type);
        } else if (value instanceof Double number && type == Float.class && number.floatValue() == number) {
            return number.floatValue();
        } else if (value instanceof Instant instant && type == OffsetDateTime.class) {
            return instant.atOffset(ZoneOffset.UTC);
        } else if (value instanceof Duration span && type == LocalTime.class && !span.isNegative() && span.toDays() == 0) {
            return LocalTime.MIDNIGHT.plus(span);
        } else if (value instanceof String name && type.isEnum()) {
            var constants = Arrays.stream(type.getEnumConstants());
            return constants.filter(constant -> ((Enum<?>) constant).name().equalsIgnoreCase(name)).findFirst().orElse(null);
        }
        return null;
    }

    private static Object integer(long number, Class<?> type) {
        if (type == Long.class) {
            return number;
        } else if (type == Integer.class && number == (int) number) {
            return (int) number;
        } else if (type == Short.class && number == (short) number) {
            return (short) number;
        } else if (type == Byte.class && number == (byte) number) {
            return (byte) number;
        } else if (type == Boolean.class && (number == 0 || number == 1)) {
            return number == 1;
        }
        return type == BigInteger.class ? BigInteger.valueOf(number) : null;
    }

    private static RuntimeException unwrapped(ReflectiveOperationException error) {
        return error.getCause() instanceof RuntimeException thrown ? thrown : new IllegalStateException(error);
    }
}
