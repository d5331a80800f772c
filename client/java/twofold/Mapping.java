package twofold;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Converts between the values of a row and an object. */
interface Mapping<T> {
    /** Rows as maps from column names. */
    Mapping<Map<String, Object>> MAPS = new Mapping<>() {
        @Override
        public Map<String, Object> read(List<String> columns, Object[] values) {
            var row = new LinkedHashMap<String, Object>();
            for (int at = 0; at < values.length; at++) {
                row.put(columns.get(at), values[at]);
            }
            return row;
        }

        @Override
        public List<Term> write(List<String> columns, Map<String, Object> row) {
            return row.entrySet().stream().map(entry -> new Term(entry.getKey(), Term.SET, entry.getValue())).toList();
        }
    };

    T read(List<String> columns, Object[] values);

    List<Term> write(List<String> columns, T row);
}
