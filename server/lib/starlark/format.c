/* "…" % values and "…".format(…). */
#include "core.h"
#include <math.h>

/* Returns the next operand of `%`: the next item of a tuple, or the single value. */
static value_t next_operand(struct starlark *run, value_t with, size_t *used)
{
    size_t len = with.kind == KIND_TUPLE ? as_tuple(with)->len : 1;
    if (*used >= len) {
        run__fail(run, "not enough arguments for format string");
    }
    value_t operand = with.kind == KIND_TUPLE ? as_tuple(with)->items[*used] : with;
    ++*used;
    return operand;
}

static void write_integer(struct writer *writer, char conversion, value_t value)
{
    struct starlark *run = writer->run;
    if (value.kind == KIND_FLOAT) {
        if (!isfinite(value.as.real)) {
            run__fail(run, "%%%c format requires integer: cannot convert float %s to integer", conversion,
                      isnan(value.as.real) ? "NaN" : "infinity");
        }
        value = integer__from_float(run, value.as.real);
    } else if (!value__is_integer(value)) {
        run__fail(run, "%%%c format requires integer: cannot convert %s to int", conversion, value__type(value));
    }
    unsigned base = conversion == 'o' ? 8 : conversion == 'x' || conversion == 'X' ? 16 : 10;
    integer__write(writer, value, base, conversion == 'X');
}

static void write_one_character(struct writer *writer, value_t value)
{
    struct starlark *run = writer->run;
    if (value.kind == KIND_STRING) {
        const struct text *text = as_text(value);
        size_t len = 0;
        if (text->len > 0) {
            text__character(text->at, text->at + text->len, &len);
        }
        if (len == 0 || len != text->len) {
            run__fail(run, "%%c format requires a single-character string");
        }
        write__bytes(writer, text->at, text->len);
        return;
    }
    if (!value__is_integer(value)) {
        run__fail(run, "%%c format requires int or single-character string, not %s", value__type(value));
    }
    if (value.kind == KIND_BIG || value.as.number < 0 || value.as.number > 0x10ffff) {
        const struct text *text = value__repr(run, value);
        run__fail(run, "%%c format requires a valid Unicode code point, got %.*s", (int)text->len, text->at);
    }
    write__character(writer, (uint32_t)value.as.number);
}

static void write_conversion(struct writer *writer, char conversion, value_t value)
{
    switch (conversion) {
    case 's':
        if (value.kind == KIND_STRING) {
            write__bytes(writer, as_text(value)->at, as_text(value)->len);
        } else {
            value__write(writer, value);
        }
        break;
    case 'r':
        value__write(writer, value);
        break;
    case 'd':
    case 'i':
    case 'o':
    case 'x':
    case 'X':
        write_integer(writer, conversion, value);
        break;
    case 'e':
    case 'f':
    case 'g':
        if (value.kind != KIND_FLOAT && !value__is_integer(value)) {
            run__fail(writer->run, "%%%c format requires float, not %s", conversion, value__type(value));
        }
        real__write_as(writer, value.kind == KIND_FLOAT ? value.as.real : integer__to_float(value), conversion);
        break;
    case 'c':
        write_one_character(writer, value);
        break;
    default:
        run__fail(writer->run, "unknown conversion %%%c", conversion);
    }
}

/* Returns the value for "%(name)s". *at points after the opening parenthesis, and is moved past the closing one. */
static value_t operand_by_name(struct starlark *run, value_t with, const char **at, const char *end)
{
    const char *close = memchr(*at, ')', (size_t)(end - *at));
    if (close == NULL) {
        run__fail(run, "incomplete format key");
    }
    if (with.kind != KIND_DICT) {
        run__fail(run, "format requires a mapping");
    }
    struct text *name = text__new(run, *at, (size_t)(close - *at));
    const struct entry *entry = table__find(run, as_table(with), make(KIND_STRING, name));
    if (entry == NULL) {
        run__fail(run, "key not found: %.*s", (int)name->len, name->at);
    }
    *at = close + 1;
    return entry->item;
}

struct text *text__percent(struct starlark *run, const struct text *format, value_t with)
{
    struct writer writer = {.run = run};
    const char *at = format->at, *end = at + format->len;
    size_t used = 0;
    while (at < end) {
        const char *sign = memchr(at, '%', (size_t)(end - at));
        if (sign == NULL) {
            sign = end;
        }
        write__bytes(&writer, at, (size_t)(sign - at));
        if (sign == end) {
            break;
        }
        at = sign + 1;
        if (at < end && *at == '%') {
            write__bytes(&writer, "%", 1);
            at++;
            continue;
        }
        value_t operand;
        if (at < end && *at == '(') {
            at++;
            operand = operand_by_name(run, with, &at, end);
        } else {
            operand = next_operand(run, with, &used);
        }
        if (at == end) {
            run__fail(run, "incomplete format");
        }
        write_conversion(&writer, *at++, operand);
    }
    if (with.kind == KIND_TUPLE ? used < as_tuple(with)->len : used == 0 && with.kind != KIND_DICT) {
        run__fail(run, "too many arguments for format string");
    }
    return write__done(&writer);
}

/* How the fields of format() have been numbered so far. */
struct numbering {
    bool automatic, manual;
    size_t next;
};

/* Parses the digits at `at`. Returns false if they are not digits, or are too large for an argument's index. */
static bool is_index(const char *at, size_t len, size_t *index)
{
    *index = 0;
    if (len == 0 || len > 9) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        if (at[i] < '0' || at[i] > '9') {
            return false;
        }
        *index = *index * 10 + (size_t)(at[i] - '0');
    }
    return true;
}

static value_t field_value(struct starlark *run, const struct arguments *arguments, const char *name, size_t len,
                           struct numbering *numbering)
{
    size_t index;
    if (len == 0) {
        if (numbering->manual) {
            run__fail(run, "cannot switch from manual field specification to automatic field numbering");
        }
        numbering->automatic = true;
        index = numbering->next++;
    } else if (is_index(name, len, &index)) {
        if (numbering->automatic) {
            run__fail(run, "cannot switch from automatic field numbering to manual field specification");
        }
        numbering->manual = true;
    } else {
        for (size_t i = 0; i < arguments->named; i++) {
            const struct text *known = arguments->names[i];
            if (known->len == len && memcmp(known->at, name, len) == 0) {
                return arguments->values[arguments->count + i];
            }
        }
        if (memchr(name, '.', len) != NULL) {
            run__fail(run, "attribute syntax x.y is not supported in replacement fields: %.*s", (int)len, name);
        }
        if (memchr(name, '[', len) != NULL) {
            run__fail(run, "element syntax a[i] is not supported in replacement fields: %.*s", (int)len, name);
        }
        run__fail(run, "keyword %.*s not found", (int)len, name);
    }
    if (index >= arguments->count) {
        run__fail(run, "tuple index out of range");
    }
    return arguments->values[index];
}

/* Formats the field between { and }: NAME, NAME!s or NAME!r. */
static void write_field(struct writer *writer, const struct arguments *arguments, const char *at, const char *end,
                        struct numbering *numbering)
{
    struct starlark *run = writer->run;
    const char *mark = memchr(at, '!', (size_t)(end - at)), *colon = memchr(at, ':', (size_t)(end - at));
    const char *name_end = end;
    char conversion = 's';
    if (colon != NULL && (mark == NULL || colon < mark)) {
        name_end = colon;
    } else if (mark != NULL) {
        const char *conversion_end = colon != NULL ? colon : end;
        name_end = mark;
        if (conversion_end - mark != 2 || (mark[1] != 's' && mark[1] != 'r')) {
            run__fail(run, "unknown conversion \"%.*s\"", (int)(conversion_end - mark - 1), mark + 1);
        }
        conversion = mark[1];
    }
    value_t value = field_value(run, arguments, at, (size_t)(name_end - at), numbering);
    if (colon != NULL && colon + 1 < end) {
        run__fail_plainly(run, "format spec features not supported in replacement fields: %.*s", (int)(end - colon - 1),
                          colon + 1);
    }
    write_conversion(writer, conversion, value);
}

value_t method__format(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct writer writer = {.run = run};
    struct numbering numbering = {0};
    const char *at = as_text(self)->at, *end = at + as_text(self)->len;
    while (at < end) {
        const char *from = at;
        while (at < end && *at != '{' && *at != '}') {
            at++;
        }
        write__bytes(&writer, from, (size_t)(at - from));
        if (at == end) {
            break;
        }
        if (at + 1 < end && at[1] == *at) {
            write__bytes(&writer, at, 1);
            at += 2;
            continue;
        }
        if (*at == '}') {
            run__fail(run, "single '}' in format");
        }
        const char *close = memchr(at, '}', (size_t)(end - at));
        if (close == NULL) {
            run__fail(run, "unmatched '{' in format");
        }
        if (memchr(at + 1, '{', (size_t)(close - at - 1)) != NULL) {
            run__fail(run, "nested replacement fields not supported");
        }
        write_field(&writer, arguments, at + 1, close, &numbering);
        at = close + 1;
    }
    return make(KIND_STRING, write__done(&writer));
}
