/* The built-in functions that convert values to numbers and strings. */
#include "proto/core/fnv.h"
#include "tree.h"
#include <math.h>
#include <string.h>

value_t universe__abs(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    value_t value = arguments->values[0];
    if (value.kind == KIND_FLOAT) {
        return make_float(fabs(value.as.real));
    }
    if (!value__is_integer(value)) {
        run__fail_plainly(run, "got %s, want int or float", value__type(value));
    }
    return integer__sign(value) < 0 ? integer__negate(run, value) : value;
}

value_t universe__bool(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 0, 1);
    return make_bool(arguments->count > 0 && value__true(arguments->values[0]));
}

value_t universe__bytes(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    value_t value = arguments->values[0], item;
    if (value.kind == KIND_BYTES) {
        return value;
    }
    if (value.kind == KIND_STRING) {
        return make(KIND_BYTES, value.as.at);
    }
    struct iterator iterator;
    if (!iterator__open(value, &iterator)) {
        run__fail(run, "got %s, want string, bytes, or iterable of ints", value__type(value));
    }
    struct writer writer = {.run = run};
    for (size_t i = 0; iterator__next(run, &iterator, &item); i++) {
        if (!value__is_integer(item)) {
            run__fail(run, "at index %zu, got %s, want int", i, value__type(item));
        }
        if (item.kind == KIND_BIG || item.as.number < 0 || item.as.number > 255) {
            const struct text *text = value__repr(run, item);
            run__fail(run, "at index %zu, %.*s out of range (want value in unsigned 8-bit range)", i, (int)text->len,
                      text->at);
        }
        char byte = (char)item.as.number;
        write__bytes(&writer, &byte, 1);
    }
    iterator__close(&iterator);
    return make(KIND_BYTES, write__done(&writer));
}

value_t universe__chr(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    value_t value = arguments->values[0];
    if (!value__is_integer(value)) {
        run__fail(run, "got %s, want int", value__type(value));
    }
    if (!value__is_small(value)) {
        const struct text *text = value__repr(run, value);
        run__fail(run, "%.*s out of range", (int)text->len, text->at);
    }
    if (value.as.number < 0) {
        run__fail(run, "Unicode code point %lld out of range (<0)", (long long)value.as.number);
    }
    if (value.as.number > 0x10ffff) {
        run__fail(run, "Unicode code point U+%llX out of range (>0x10FFFF)", (unsigned long long)value.as.number);
    }
    char bytes[4];
    return make(KIND_STRING, text__new(run, bytes, text__encode((uint32_t)value.as.number, bytes)));
}

value_t universe__float(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 0, 1);
    if (arguments->count == 0) {
        return make_float(0);
    }
    value_t value = arguments->values[0];
    if (value.kind == KIND_FLOAT) {
        return value;
    }
    if (value.kind == KIND_BOOL) {
        return make_float((double)value.as.number);
    }
    if (value__is_integer(value)) {
        double number = integer__to_float(value);
        if (!isfinite(number)) {
            run__fail_plainly(run, "int too large to convert to float");
        }
        return make_float(number);
    }
    if (value.kind != KIND_STRING) {
        run__fail_plainly(run, "float got %s, want number or string", value__type(value));
    }
    const struct text *text = as_text(value);
    double number = 0;
    if (text->len == 0) {
        run__fail(run, "empty string");
    }
    if (real__parse(text->at, text->len, &number)) {
        return make_float(number);
    }
    if (isinf(number)) {
        run__fail_plainly(run, "floating-point number too large");
    }
    run__fail_plainly(run, "invalid float literal: %.*s", (int)text->len, text->at);
}

/* The result is the same in every implementation: a hash over the characters of a string, or FNV-1a for bytes. */
value_t universe__hash(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    value_t value = arguments->values[0];
    if (value.kind != KIND_STRING && value.kind != KIND_BYTES) {
        run__fail(run, "got %s, want string or bytes", value__type(value));
    }
    const struct text *text = as_text(value);
    const char *end = text->at + text->len;
    uint32_t hash = value.kind == KIND_STRING ? 0 : FNV32_BASIS;
    run__spend(run, text->len / 16);
    for (const char *at = text->at; at < end;) {
        size_t len = 1;
        if (value.kind == KIND_BYTES) {
            hash = fnv32(hash, at, len);
        } else {
            hash = hash * 31 + text__character(at, end, &len);
        }
        at += len;
    }
    return make_int(value.kind == KIND_BYTES ? (int64_t)hash : (int32_t)hash);
}

[[noreturn]] static void bad_literal(struct starlark *run, const struct text *text, int64_t base)
{
    run__fail(run, "invalid literal with base %lld: %.*s", (long long)base, (int)text->len, text->at);
}

/* A prefix such as "0x" sets the base, or may precede the digits if it matches the given base. */
static value_t parse_int(struct starlark *run, const struct text *text, int64_t base)
{
    const char *at = text->at;
    size_t len = text->len;
    bool negative = len > 0 && *at == '-';
    value_t value;
    if (len > 0 && (*at == '-' || *at == '+')) {
        at++;
        len--;
    }
    char letter = len > 1 && at[0] == '0' ? (char)(at[1] | 0x20) : '\0';
    unsigned prefix = letter == 'x' ? 16 : letter == 'o' ? 8 : letter == 'b' ? 2 : 0, used = (unsigned)base;
    if (prefix != 0 && (base == 0 || base == prefix)) {
        at += 2;
        len -= 2;
        used = prefix;
    } else if (base == 0) {
        used = 10;
        /* A number with a leading 0 is ambiguous, because it could be octal. */
        for (size_t i = 0; len > 1 && at[0] == '0' && i < len; i++) {
            if (at[i] != '0') {
                bad_literal(run, text, base);
            }
        }
    }
    if (!integer__parse(run, at, len, used, &value)) {
        bad_literal(run, text, base);
    }
    return negative ? integer__negate(run, value) : value;
}

value_t universe__int(struct starlark *run, value_t self, const struct arguments *arguments)
{
    static const char *const names[] = {"x", "base"};
    value_t given[2] = {0};
    if (arguments->count > 2) {
        run__fail(run, "got %zu arguments, want at most 2", arguments->count);
    }
    for (size_t i = 0; i < arguments->count; i++) {
        given[i] = arguments->values[i];
    }
    arguments__options(run, arguments, names, 2, given);
    value_t value = given[0];
    if (value.kind == KIND_STRING) {
        if (given[1].kind != KIND_UNBOUND && !value__is_integer(given[1])) {
            run__fail(run, "for base, got %s, want int", value__type(given[1]));
        }
        int64_t base = given[1].kind == KIND_UNBOUND ? 10 : given[1].kind == KIND_INT ? given[1].as.number : -1;
        if (base != 0 && (base < 2 || base > 36)) {
            run__fail(run, "base must be an integer >= 2 && <= 36");
        }
        return parse_int(run, as_text(value), base);
    }
    if (given[1].kind != KIND_UNBOUND) {
        run__fail(run, "can't convert non-string with explicit base");
    }
    if (value.kind == KIND_UNBOUND) {
        return make_int(0);
    }
    if (value.kind == KIND_BOOL) {
        return make_int(value.as.number);
    }
    if (value__is_integer(value)) {
        return value;
    }
    if (value.kind != KIND_FLOAT) {
        run__fail(run, "cannot convert %s to int", value__type(value));
    }
    if (!isfinite(value.as.real)) {
        run__fail(run, "cannot convert float %s to integer", isnan(value.as.real) ? "NaN" : "infinity");
    }
    return integer__from_float(run, value.as.real);
}

value_t universe__ord(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    value_t value = arguments->values[0];
    if (value.kind != KIND_STRING && value.kind != KIND_BYTES) {
        run__fail(run, "got %s, want string or bytes", value__type(value));
    }
    const struct text *text = as_text(value);
    if (value.kind == KIND_BYTES) {
        if (text->len != 1) {
            run__fail(run, "bytes has length %zu, want 1", text->len);
        }
        return make_int((unsigned char)*text->at);
    }
    size_t count = 0, len;
    uint32_t character = 0;
    for (size_t at = 0; at < text->len; at += len, count++) {
        character = text__character(text->at + at, text->at + text->len, &len);
    }
    if (count != 1) {
        run__fail(run, "string encodes %zu Unicode code points, want 1", count);
    }
    return make_int(character);
}

value_t universe__repr(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    return make(KIND_STRING, value__repr(run, arguments->values[0]));
}

static void check_one(struct starlark *run, const struct arguments *arguments)
{
    if (arguments->named > 0) {
        run__fail(run, "unexpected keyword arguments");
    }
    if (arguments->count != 1) {
        run__fail(run, "got %zu arguments, want exactly 1", arguments->count);
    }
}

value_t universe__str(struct starlark *run, value_t self, const struct arguments *arguments)
{
    check_one(run, arguments);
    return make(KIND_STRING, value__string(run, arguments->values[0]));
}

value_t universe__type(struct starlark *run, value_t self, const struct arguments *arguments)
{
    check_one(run, arguments);
    const char *type = value__type(arguments->values[0]);
    return make(KIND_STRING, text__new(run, type, strlen(type)));
}
