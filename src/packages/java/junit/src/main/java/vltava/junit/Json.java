package vltava.junit;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** The JSON of commands and answers. A library for it could clash with the application's. */
final class Json {
    private static final Pattern LITERAL = Pattern.compile("true|false|null|-?\\d+([.eE][-+.eE\\d]+)?");

    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Writes an array of strings on one line. */
    static String array(List<String> words) {
        return words.stream().map(Json::quote).collect(Collectors.joining(",", "[", "]"));
    }

    /** Reads an object. Its values are maps, lists, strings, longs, doubles, booleans and null. */
    static Map<String, Object> parse(String line) {
        try {
            return new Json(line).object();
        } catch (IllegalArgumentException | IndexOutOfBoundsException e) {
            throw new VltavaException("this is no answer of vltava dev --test: " + line, e);
        }
    }

    private static String quote(String word) {
        StringBuilder quoted = new StringBuilder("\"");
        for (char c : word.toCharArray()) {
            quoted.append(c < ' ' || c == '"' || c == '\\' ? String.format("\\u%04x", (int) c) : c);
        }
        return quoted.append('"').toString();
    }

    private Object value() {
        return switch (peek()) {
            case '{' -> object();
            case '[' -> list();
            case '"' -> string();
            default -> literal();
        };
    }

    private Map<String, Object> object() {
        Map<String, Object> fields = new LinkedHashMap<>();
        sequence('{', '}', () -> {
            String name = string();
            expect(':');
            fields.put(name, value());
        });
        return fields;
    }

    private List<Object> list() {
        List<Object> items = new ArrayList<>();
        sequence('[', ']', () -> items.add(value()));
        return items;
    }

    private void sequence(char open, char close, Runnable readItem) {
        expect(open);
        for (boolean first = true; peek() != close; first = false) {
            if (!first) {
                expect(',');
            }
            readItem.run();
        }
        at++;
    }

    private String string() {
        expect('"');
        StringBuilder found = new StringBuilder();
        for (char c = text.charAt(at++); c != '"'; c = text.charAt(at++)) {
            if (c != '\\') {
                found.append(c);
            } else if (text.charAt(at) == 'u') {
                found.append((char) Integer.parseInt(text, at + 1, at + 5, 16));
                at += 5;
            } else {
                found.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
            }
        }
        return found.toString();
    }

    private Object literal() {
        Matcher literal = LITERAL.matcher(text).region(at, text.length());
        if (!literal.lookingAt()) {
            throw new IllegalArgumentException("no value at " + at);
        }
        at = literal.end();
        if (literal.group(1) != null) {
            return Double.valueOf(literal.group());
        }
        return switch (literal.group()) {
            case "null" -> null;
            case "true", "false" -> Boolean.valueOf(literal.group());
            default -> Long.valueOf(literal.group());
        };
    }

    private char peek() {
        while (Character.isWhitespace(text.charAt(at))) {
            at++;
        }
        return text.charAt(at);
    }

    private void expect(char wanted) {
        if (peek() != wanted) {
            throw new IllegalArgumentException("no " + wanted + " at " + at);
        }
        at++;
    }
}
