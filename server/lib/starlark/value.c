/* Operations on any value: its type, truth, hash, order and text. */
#include "core.h"
#include "tree.h"
#include <math.h>

/* The limit on nesting in comparisons. */
enum { COMPARE_DEPTH_MAX = 10 };

const char *value__type(value_t value)
{
    static const char *const names[] = {
        [KIND_UNBOUND] = "NoneType", [KIND_NONE] = "NoneType", [KIND_BOOL] = "bool",
        [KIND_INT] = "int",          [KIND_BIG] = "int",       [KIND_FLOAT] = "float",
        [KIND_STRING] = "string",    [KIND_BYTES] = "bytes",   [KIND_LIST] = "list",
        [KIND_TUPLE] = "tuple",      [KIND_DICT] = "dict",     [KIND_SET] = "set",
        [KIND_RANGE] = "range",      [KIND_VIEW] = "",         [KIND_FUNCTION] = "function",
        [KIND_OBJECT] = "",          [KIND_CELL] = "",         [KIND_BUILTIN] = "builtin_function_or_method",
    };
    if (value.kind == KIND_OBJECT) {
        return ((struct object *)value.as.at)->type;
    }
    if (value.kind == KIND_VIEW) {
        enum view_type type = ((struct view *)value.as.at)->type;
        return type == VIEW_BYTES                                       ? "bytes.elems"
               : type == VIEW_CODEPOINTS || type == VIEW_CODEPOINT_ORDS ? "string.codepoints"
                                                                        : "string.elems";
    }
    return names[value.kind];
}

bool value__true(value_t value)
{
    switch ((enum kind)value.kind) {
    case KIND_UNBOUND:
    case KIND_NONE:
        return false;
    case KIND_BOOL:
    case KIND_INT:
        return value.as.number != 0;
    case KIND_FLOAT:
        return value.as.real != 0;
    case KIND_STRING:
    case KIND_BYTES:
    case KIND_LIST:
    case KIND_TUPLE:
    case KIND_DICT:
    case KIND_SET:
    case KIND_RANGE:
        return value__length(value) > 0;
    default:
        return true;
    }
}

static uint32_t mix_hash(uint64_t hash)
{
    hash *= 0xff51afd7ed558ccdu;
    return (uint32_t)(hash >> 32);
}

uint32_t value__hash(struct starlark *run, value_t value)
{
    switch ((enum kind)value.kind) {
    case KIND_STRING:
    case KIND_BYTES:
        return text__hash(as_text(value));
    case KIND_INT:
        return mix_hash((uint64_t)value.as.number);
    case KIND_BIG:
        return integer__hash(value);
    case KIND_FLOAT:
        /* A float hashes like the integer that equals it. */
        if (!isfinite(value.as.real) || value.as.real != floor(value.as.real)) {
            return isnan(value.as.real) ? 1 : mix_hash((uint64_t)value.as.number);
        }
        return value__hash(run, integer__from_float(run, value.as.real));
    case KIND_TUPLE: {
        run__nest(run);
        const struct tuple *tuple = as_tuple(value);
        uint64_t hash = tuple->len + 77;
        run__spend(run, tuple->len);
        for (size_t i = 0; i < tuple->len; i++) {
            hash = mix_hash(hash ^ value__hash(run, tuple->items[i])) + i;
        }
        return (uint32_t)hash;
    }
    case KIND_LIST:
    case KIND_DICT:
    case KIND_SET:
    case KIND_OBJECT:
    case KIND_VIEW:
    case KIND_RANGE:
        run__fail(run, "unhashable type: %s", value__type(value));
    default:
        return mix_hash((uint64_t)value.as.number);
    }
}

static int compare_numbers(value_t a, value_t b)
{
    if (value__is_integer(a) && value__is_integer(b)) {
        return integer__compare(a, b);
    }
    if (a.kind == KIND_FLOAT && b.kind == KIND_FLOAT) {
        /* NaN is greater than everything and equal to itself. */
        if (isnan(a.as.real) || isnan(b.as.real)) {
            return (isnan(a.as.real) != 0) - (isnan(b.as.real) != 0);
        }
        return (a.as.real > b.as.real) - (a.as.real < b.as.real);
    }
    if (a.kind != KIND_FLOAT) {
        return -compare_numbers(b, a);
    }
    if (isnan(a.as.real) || isinf(a.as.real)) {
        return isnan(a.as.real) || a.as.real > 0 ? 1 : -1;
    }
    /* Compare exactly: first with the integer's float and, if that is equal, with the bits that rounding lost. */
    double other = integer__to_float(b);
    if (a.as.real != other) {
        return a.as.real > other ? 1 : -1;
    }
    if (b.kind == KIND_INT) {
        if (other >= 0x1p63) {
            return 1;
        }
        int64_t whole = (int64_t)other;
        return (whole > b.as.number) - (whole < b.as.number);
    }
    const struct big *big = as_big(b);
    int exponent;
    uint64_t bits = (uint64_t)ldexp(frexp(fabs(other), &exponent), 64);
    /* Compares the 64 bits of the float, then zeros, with the limbs. */
    int unused = (int)big->len * 32 - exponent;
    if (unused < 0) {
        return big->negative ? -1 : 1;
    }
    for (uint32_t i = big->len; i-- > 0;) {
        int from = (int)(big->len - 1 - i) * 32 - unused; /* of `bits`, from the top */
        uint64_t limb = from < 0 ? bits >> -from >> 32 : from < 64 ? bits << from >> 32 : 0;
        if ((uint32_t)limb != big->limbs[i]) {
            return ((uint32_t)limb > big->limbs[i]) != big->negative ? 1 : -1;
        }
    }
    return 0;
}

static bool is_number(value_t value)
{
    return value__is_integer(value) || value.kind == KIND_FLOAT;
}

static bool equal(struct starlark *run, value_t a, value_t b, int depth);

static bool equal_tables(struct starlark *run, value_t a, value_t b, int depth)
{
    const struct entry *entry;
    if (as_table(a)->len != as_table(b)->len) {
        return false;
    }
    for (size_t at = 0; (entry = table__next(as_table(a), &at)) != NULL;) {
        run__spend(run, 1);
        const struct entry *other = table__find(run, as_table(b), entry->key);
        if (other == NULL || (a.kind == KIND_DICT && !equal(run, entry->item, other->item, depth))) {
            return false;
        }
    }
    return true;
}

static const value_t *items_of(value_t value, size_t *len)
{
    if (value.kind == KIND_LIST) {
        *len = as_list(value)->len;
        return as_list(value)->items;
    }
    *len = as_tuple(value)->len;
    return as_tuple(value)->items;
}

static bool equal(struct starlark *run, value_t a, value_t b, int depth)
{
    if (depth == 0) {
        run__fail(run, "comparison exceeded maximum recursion depth");
    }
    if (is_number(a) && is_number(b)) {
        return compare_numbers(a, b) == 0;
    }
    if (a.kind != b.kind) {
        return false;
    }
    switch ((enum kind)a.kind) {
    case KIND_STRING:
    case KIND_BYTES:
        run__spend(run, as_text(a)->len / 256);
        return text__equal(as_text(a), as_text(b));
    case KIND_LIST:
    case KIND_TUPLE: {
        size_t len, other_len;
        const value_t *items = items_of(a, &len), *others = items_of(b, &other_len);
        if (len != other_len) {
            return false;
        }
        run__spend(run, len);
        for (size_t i = 0; i < len; i++) {
            if (!equal(run, items[i], others[i], depth - 1)) {
                return false;
            }
        }
        return true;
    }
    case KIND_DICT:
    case KIND_SET:
        return equal_tables(run, a, b, depth - 1);
    case KIND_RANGE: {
        const struct range *range = as_range(a), *other = as_range(b);
        return range->len == other->len && (range->len == 0 || range->start == other->start) &&
               (range->len < 2 || range->step == other->step);
    }
    default:
        return a.as.number == b.as.number;
    }
}

bool value__equal(struct starlark *run, value_t a, value_t b)
{
    return equal(run, a, b, COMPARE_DEPTH_MAX);
}

static int compare(struct starlark *run, value_t a, value_t b, const char *operation, int depth)
{
    if (is_number(a) && is_number(b)) {
        return compare_numbers(a, b);
    }
    if (a.kind != b.kind || (a.kind != KIND_BOOL && a.kind != KIND_STRING && a.kind != KIND_BYTES &&
                             a.kind != KIND_LIST && a.kind != KIND_TUPLE)) {
        run__fail(run, "%s %s %s not implemented", value__type(a), operation, value__type(b));
    }
    if (a.kind == KIND_BOOL) {
        return (int)(a.as.number - b.as.number);
    }
    if (a.kind == KIND_STRING || a.kind == KIND_BYTES) {
        run__spend(run, as_text(a)->len / 256);
        return text__compare(as_text(a), as_text(b));
    }
    if (depth == 0) {
        run__fail(run, "comparison exceeded maximum recursion depth");
    }
    size_t len, other_len;
    const value_t *items = items_of(a, &len), *others = items_of(b, &other_len);
    for (size_t i = 0; i < len && i < other_len; i++) {
        run__spend(run, 1);
        if (!equal(run, items[i], others[i], depth - 1)) {
            return compare(run, items[i], others[i], operation, depth - 1);
        }
    }
    return (len > other_len) - (len < other_len);
}

int value__compare(struct starlark *run, value_t a, value_t b, const char *operation)
{
    return compare(run, a, b, operation, COMPARE_DEPTH_MAX);
}

/* The lists and dicts that are being formatted, to detect one that contains itself. */
struct trail {
    const struct trail *up;
    const void *at;
};

static void write_value(struct writer *writer, value_t value, const struct trail *trail);

static bool is_within(const struct trail *trail, const void *at)
{
    for (; trail != NULL; trail = trail->up) {
        if (trail->at == at) {
            return true;
        }
    }
    return false;
}

static void write_items(struct writer *writer, const value_t *items, size_t len, const struct trail *trail)
{
    for (size_t i = 0; i < len; i++) {
        if (i > 0) {
            write__bytes(writer, ", ", 2);
        }
        write_value(writer, items[i], trail);
    }
}

static void write_table(struct writer *writer, value_t value, const struct trail *trail)
{
    const struct entry *entry;
    bool first = true;
    write__format(writer, value.kind == KIND_DICT ? "{" : "set([");
    for (size_t at = 0; (entry = table__next(as_table(value), &at)) != NULL; first = false) {
        if (!first) {
            write__bytes(writer, ", ", 2);
        }
        write_value(writer, entry->key, trail);
        if (value.kind == KIND_DICT) {
            write__bytes(writer, ": ", 2);
            write_value(writer, entry->item, trail);
        }
    }
    write__format(writer, value.kind == KIND_DICT ? "}" : "])");
}

static void write_range(struct writer *writer, const struct range *range)
{
    if (range->step != 1) {
        write__format(writer, "range(%lld, %lld, %lld)", (long long)range->start, (long long)range->stop,
                      (long long)range->step);
    } else if (range->start != 0) {
        write__format(writer, "range(%lld, %lld)", (long long)range->start, (long long)range->stop);
    } else {
        write__format(writer, "range(%lld)", (long long)range->stop);
    }
}

static void write_object(struct writer *writer, const struct object *object, const struct trail *trail)
{
    write__bytes(writer, "{", 1);
    for (size_t i = 0; i < object->len; i++) {
        if (i > 0) {
            write__bytes(writer, ", ", 2);
        }
        write__quoted(writer, object->fields[i].name, false);
        write__bytes(writer, ": ", 2);
        write_value(writer, object->fields[i].value, trail);
    }
    write__bytes(writer, "}", 1);
}

static void write_builtin(struct writer *writer, const struct builtin *builtin)
{
    if (builtin->self.kind != KIND_UNBOUND) {
        write__format(writer, "<built-in method %s of %s value>", builtin->name, value__type(builtin->self));
    } else {
        write__format(writer, "<built-in function %s>", builtin->name);
    }
}

static void write_value(struct writer *writer, value_t value, const struct trail *trail)
{
    static const char *const views[] = {".elems()", ".elem_ords()", ".codepoints()", ".codepoint_ords()", ".elems()"};
    run__nest(writer->run);
    const struct trail here = {.up = trail, .at = value.as.at};
    switch ((enum kind)value.kind) {
    case KIND_UNBOUND:
    case KIND_CELL:
    case KIND_NONE:
        write__bytes(writer, "None", 4);
        break;
    case KIND_BOOL:
        write__format(writer, value.as.number != 0 ? "True" : "False");
        break;
    case KIND_INT:
        write__format(writer, "%lld", (long long)value.as.number);
        break;
    case KIND_BIG:
        integer__write(writer, value, 10, false);
        break;
    case KIND_FLOAT:
        real__write(writer, value.as.real);
        break;
    case KIND_STRING:
    case KIND_BYTES:
        write__quoted(writer, as_text(value), value.kind == KIND_BYTES);
        break;
    case KIND_LIST:
        if (is_within(trail, value.as.at)) {
            write__format(writer, "[...]");
            break;
        }
        write__bytes(writer, "[", 1);
        write_items(writer, as_list(value)->items, as_list(value)->len, &here);
        write__bytes(writer, "]", 1);
        break;
    case KIND_TUPLE:
        write__bytes(writer, "(", 1);
        write_items(writer, as_tuple(value)->items, as_tuple(value)->len, &here);
        write__format(writer, as_tuple(value)->len == 1 ? ",)" : ")");
        break;
    case KIND_DICT:
    case KIND_SET:
        if (is_within(trail, value.as.at)) {
            write__format(writer, value.kind == KIND_DICT ? "{...}" : "set([...])");
        } else {
            write_table(writer, value, &here);
        }
        break;
    case KIND_RANGE:
        write_range(writer, as_range(value));
        break;
    case KIND_VIEW: {
        const struct view *view = value.as.at;
        write__quoted(writer, view->text, view->type == VIEW_BYTES);
        write__format(writer, "%s", views[view->type]);
        break;
    }
    case KIND_FUNCTION:
        write__format(writer, "<function %s>", ((const struct function *)value.as.at)->definition->name);
        break;
    case KIND_BUILTIN:
        write_builtin(writer, value.as.at);
        break;
    case KIND_OBJECT:
        write_object(writer, value.as.at, &here);
        break;
    }
}

void value__write(struct writer *writer, value_t value)
{
    write_value(writer, value, NULL);
}

struct text *value__repr(struct starlark *run, value_t value)
{
    struct writer writer = {.run = run};
    write_value(&writer, value, NULL);
    return write__done(&writer);
}

/* Converts bytes to a string, replacing invalid UTF-8. */
static struct text *decode_utf8(struct starlark *run, const struct text *bytes)
{
    struct writer writer = {.run = run};
    const char *end = bytes->at + bytes->len;
    for (const char *at = bytes->at; at < end;) {
        size_t len;
        write__character(&writer, text__character(at, end, &len));
        at += len;
    }
    return write__done(&writer);
}

struct text *value__string(struct starlark *run, value_t value)
{
    if (value.kind == KIND_STRING) {
        return as_text(value);
    }
    return value.kind == KIND_BYTES ? decode_utf8(run, as_text(value)) : value__repr(run, value);
}

static void freeze_items(struct starlark *run, const value_t *items, size_t len)
{
    run__spend(run, len);
    for (size_t i = 0; i < len; i++) {
        value__freeze(run, items[i]);
    }
}

void value__freeze(struct starlark *run, value_t value)
{
    run__nest(run);
    switch ((enum kind)value.kind) {
    case KIND_LIST: {
        struct list *list = as_list(value);
        if (!list->guard.frozen) {
            list->guard.frozen = true;
            freeze_items(run, list->items, list->len);
        }
        break;
    }
    case KIND_TUPLE:
        freeze_items(run, as_tuple(value)->items, as_tuple(value)->len);
        break;
    case KIND_DICT:
    case KIND_SET: {
        struct table *table = as_table(value);
        const struct entry *entry;
        if (table->guard.frozen) {
            break;
        }
        table->guard.frozen = true;
        for (size_t at = 0; (entry = table__next(table, &at)) != NULL;) {
            value__freeze(run, entry->key);
            value__freeze(run, entry->item);
        }
        break;
    }
    case KIND_FUNCTION: {
        struct function *function = value.as.at;
        const struct definition *definition = function->definition;
        if (function->frozen) {
            break;
        }
        function->frozen = true;
        freeze_items(run, function->defaults, definition->default_count);
        for (uint32_t i = 0; i < definition->outer_count; i++) {
            value__freeze(run, function->outer[i]->value);
        }
        break;
    }
    case KIND_BUILTIN:
        value__freeze(run, ((const struct builtin *)value.as.at)->self);
        break;
    default:
        break;
    }
}
