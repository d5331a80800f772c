package twofold;

/** The operator of a condition. With null, {@code EQ} means IS NULL and {@code NE} means IS NOT NULL. */
public enum Comparison { EQ, NE, LT, LE, GT, GE }
