/* Operators between values of any type. */
#include "core.h"
#include <math.h>

/* A larger left shift would create a huge number in one step. */
enum { SHIFT_MAX = 512 };

static const char *const operator_names[] = {
    [OPERATOR_ADD] = "+",
    [OPERATOR_SUBTRACT] = "-",
    [OPERATOR_MULTIPLY] = "*",
    [OPERATOR_DIVIDE] = "/",
    [OPERATOR_DIVIDE_DOWN] = "//",
    [OPERATOR_MODULO] = "%",
    [OPERATOR_AND] = "&",
    [OPERATOR_OR] = "|",
    [OPERATOR_XOR] = "^",
    [OPERATOR_LEFT] = "<<",
    [OPERATOR_RIGHT] = ">>",
    [OPERATOR_EQUAL] = "==",
    [OPERATOR_UNEQUAL] = "!=",
    [OPERATOR_LESS] = "<",
    [OPERATOR_LESS_EQUAL] = "<=",
    [OPERATOR_GREATER] = ">",
    [OPERATOR_GREATER_EQUAL] = ">=",
    [OPERATOR_IN] = "in",
    [OPERATOR_NOT_IN] = "not in",
};

[[noreturn]] static void fail_unknown_operation(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    run__fail(run, "unknown binary op: %s %s %s", value__type(a), operator_names[operation], value__type(b));
}

static double to_float(struct starlark *run, value_t value)
{
    if (value.kind == KIND_FLOAT) {
        return value.as.real;
    }
    double number = integer__to_float(value);
    if (!isfinite(number)) {
        run__fail(run, "int too large to convert to float");
    }
    return number;
}

static value_t calculate_floats(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    double x = to_float(run, a), y = to_float(run, b);
    switch (operation) {
    case OPERATOR_ADD:
        return make_float(x + y);
    case OPERATOR_SUBTRACT:
        return make_float(x - y);
    case OPERATOR_MULTIPLY:
        return make_float(x * y);
    case OPERATOR_DIVIDE:
        if (y == 0) {
            run__fail(run, "floating-point division by zero");
        }
        return make_float(x / y);
    case OPERATOR_DIVIDE_DOWN:
        if (y == 0) {
            run__fail(run, "floored division by zero");
        }
        return make_float(real__divide_down(x, y));
    case OPERATOR_MODULO:
        if (y == 0) {
            run__fail(run, "floating-point modulo by zero");
        }
        return make_float(real__modulo(x, y));
    default:
        fail_unknown_operation(run, operation, a, b);
    }
}

static value_t shift_integer(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    if (!value__is_integer(b)) {
        run__fail(run, "got %s, want int", value__type(b));
    }
    if (!value__is_small(b)) {
        const struct text *text = value__repr(run, b);
        run__fail(run, "%.*s out of range", (int)text->len, text->at);
    }
    const int64_t by = b.as.number;
    if (by < 0) {
        run__fail(run, "negative shift count: %lld", (long long)by);
    }
    if (operation == OPERATOR_RIGHT) {
        return integer__shift(run, a, -by);
    }
    if (by >= SHIFT_MAX) {
        run__fail(run, "shift count too large: %lld", (long long)by);
    }
    return integer__shift(run, a, by);
}

static value_t calculate_integers(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    value_t rest;
    switch (operation) {
    case OPERATOR_ADD:
        return integer__add(run, a, b);
    case OPERATOR_SUBTRACT:
        return integer__subtract(run, a, b);
    case OPERATOR_MULTIPLY:
        return integer__multiply(run, a, b);
    case OPERATOR_DIVIDE_DOWN:
        if (integer__sign(b) == 0) {
            run__fail(run, "floored division by zero");
        }
        return integer__divide(run, a, b, &rest);
    case OPERATOR_MODULO:
        if (integer__sign(b) == 0) {
            run__fail(run, "integer modulo by zero");
        }
        integer__divide(run, a, b, &rest);
        return rest;
    case OPERATOR_AND:
    case OPERATOR_OR:
    case OPERATOR_XOR:
        return integer__bits(run, operator_names[operation][0], a, b);
    default:
        return calculate_floats(run, operation, a, b);
    }
}

static value_t join_lists(struct starlark *run, value_t a, value_t b)
{
    size_t len = as_list(a)->len, more = as_list(b)->len;
    struct list *list = list__new(run, len + more);
    run__spend(run, (len + more) / 16);
    if (len > 0) {
        memcpy(list->items, as_list(a)->items, len * sizeof(value_t));
    }
    if (more > 0) {
        memcpy(list->items + len, as_list(b)->items, more * sizeof(value_t));
    }
    list->len = len + more;
    return make(KIND_LIST, list);
}

static value_t join_tuples(struct starlark *run, value_t a, value_t b)
{
    size_t len = as_tuple(a)->len, more = as_tuple(b)->len;
    struct tuple *tuple = tuple__new(run, len + more);
    run__spend(run, (len + more) / 16);
    memcpy(tuple->items, as_tuple(a)->items, len * sizeof(value_t));
    memcpy(tuple->items + len, as_tuple(b)->items, more * sizeof(value_t));
    return make(KIND_TUPLE, tuple);
}

/* Writes `times` consecutive copies of `len` items of `size` bytes. */
static void repeat_items(struct starlark *run, char *to, const void *from, size_t bytes, size_t times)
{
    run__spend(run, bytes * times / 64);
    if (bytes == 1) {
        memset(to, *(const char *)from, times);
    } else {
        for (size_t i = 0; i < times; i++) {
            memcpy(to + i * bytes, from, bytes);
        }
    }
}

static value_t multiply_sequence(struct starlark *run, value_t of, value_t by)
{
    int64_t len = value__length(of), times = by.as.number;
    if (len > 0 && !value__is_small(by)) {
        const struct text *text = value__repr(run, by);
        run__fail(run, "repeat count %.*s too large", (int)text->len, text->at);
    }
    if (times <= 0 || len == 0) {
        times = len = 0;
    }
    if (len > 0 && times > INT32_MAX / len) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    size_t count = (size_t)(len * times);
    if (of.kind == KIND_LIST) {
        struct list *list = list__new(run, count);
        if (count > 0) {
            repeat_items(run, (char *)list->items, as_list(of)->items, (size_t)len * sizeof(value_t), (size_t)times);
        }
        list->len = count;
        return make(KIND_LIST, list);
    }
    if (of.kind == KIND_TUPLE) {
        struct tuple *tuple = tuple__new(run, count);
        if (count > 0) {
            repeat_items(run, (char *)tuple->items, as_tuple(of)->items, (size_t)len * sizeof(value_t), (size_t)times);
        }
        return make(KIND_TUPLE, tuple);
    }
    char *bytes = run__allocate(run, count);
    if (count > 0) {
        repeat_items(run, bytes, as_text(of)->at, (size_t)len, (size_t)times);
    }
    const struct text text = {.at = bytes, .len = count};
    return make(of.kind, text__part(run, &text, 0, count));
}

static bool is_repeatable(value_t value)
{
    return value.kind == KIND_LIST || value.kind == KIND_TUPLE || value.kind == KIND_STRING || value.kind == KIND_BYTES;
}

/* Returns the entries of `a` that are, or are not, in `b`. */
static struct table *select_keys(struct starlark *run, struct table *out, const struct table *a, const struct table *b,
                                 bool has)
{
    const struct entry *entry;
    for (size_t at = 0; (entry = table__next(a, &at)) != NULL;) {
        run__spend(run, 1);
        if ((table__find(run, b, entry->key) != NULL) == has) {
            table__set(run, out, entry->key, make_none());
        }
    }
    return out;
}

static value_t calculate_sets(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    struct table *left = as_table(a), *right = as_table(b), *made;
    switch (operation) {
    case OPERATOR_OR:
        made = table__copy(run, left);
        table__update(run, made, right);
        break;
    case OPERATOR_AND:
        made = select_keys(run, table__new(run, 0), right, left, true);
        break;
    case OPERATOR_SUBTRACT:
        made = select_keys(run, table__new(run, 0), left, right, false);
        break;
    case OPERATOR_XOR:
        made = select_keys(run, table__new(run, 0), left, right, false);
        select_keys(run, made, right, left, false);
        break;
    default:
        fail_unknown_operation(run, operation, a, b);
    }
    return make(KIND_SET, made);
}

static bool contains(struct starlark *run, enum operation operation, value_t item, value_t in)
{
    struct iterator iterator;
    value_t other;
    switch ((enum kind)in.kind) {
    case KIND_STRING:
        if (item.kind != KIND_STRING) {
            run__fail(run, "'in <string>' requires string as left operand, not %s", value__type(item));
        }
        return text__find(run, as_text(in), as_text(item), 0, as_text(in)->len) >= 0;
    case KIND_BYTES:
        if (item.kind == KIND_BYTES) {
            return text__find(run, as_text(in), as_text(item), 0, as_text(in)->len) >= 0;
        }
        if (!value__is_integer(item)) {
            run__fail(run, "'in bytes' requires bytes or int as left operand, not %s", value__type(item));
        }
        if (item.kind == KIND_BIG || item.as.number < 0 || item.as.number > 255) {
            const struct text *text = value__repr(run, item);
            run__fail(run, "int in bytes: %.*s out of range (want value in unsigned 8-bit range)", (int)text->len,
                      text->at);
        }
        return as_text(in)->len > 0 && memchr(as_text(in)->at, (int)item.as.number, as_text(in)->len) != NULL;
    case KIND_DICT:
    case KIND_SET:
        return table__find(run, as_table(in), item) != NULL;
    case KIND_RANGE: {
        const struct range *range = as_range(in);
        if (item.kind == KIND_FLOAT && item.as.real == floor(item.as.real) && fabs(item.as.real) < 0x1p63) {
            item = make_int((int64_t)item.as.real);
        } else if (item.kind != KIND_FLOAT && !value__is_integer(item)) {
            run__fail(run, "'in <range>' requires integer as left operand, not %s", value__type(item));
        }
        if (item.kind != KIND_INT || range->len == 0) {
            return false;
        }
        __int128 distance = (__int128)item.as.number - range->start;
        return distance % range->step == 0 && distance / range->step >= 0 && distance / range->step < range->len;
    }
    case KIND_LIST:
    case KIND_TUPLE:
        iterator__open(in, &iterator);
        while (iterator__next(run, &iterator, &other)) {
            run__spend(run, 1);
            if (value__equal(run, item, other)) {
                iterator__close(&iterator);
                return true;
            }
        }
        iterator__close(&iterator);
        return false;
    default:
        fail_unknown_operation(run, operation == OPERATOR_NOT_IN ? OPERATOR_IN : operation, item, in);
    }
}

/* For sets, a <= b and the like test for subsets. */
static bool compare_sets(struct starlark *run, enum operation operation, const struct table *a, const struct table *b)
{
    if (operation == OPERATOR_GREATER || operation == OPERATOR_GREATER_EQUAL) {
        const struct table *other = a;
        a = b;
        b = other;
    }
    if (a->len > b->len || (a->len == b->len && (operation == OPERATOR_LESS || operation == OPERATOR_GREATER))) {
        return false;
    }
    const struct entry *entry;
    for (size_t at = 0; (entry = table__next(a, &at)) != NULL;) {
        run__spend(run, 1);
        if (table__find(run, b, entry->key) == NULL) {
            return false;
        }
    }
    return true;
}

static bool compare_ordered(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    if (a.kind == KIND_SET && b.kind == KIND_SET) {
        return compare_sets(run, operation, as_table(a), as_table(b));
    }
    int order = value__compare(run, a, b, operator_names[operation]);
    return operation == OPERATOR_LESS         ? order < 0
           : operation == OPERATOR_LESS_EQUAL ? order <= 0
           : operation == OPERATOR_GREATER    ? order > 0
                                              : order >= 0;
}

value_t value__binary(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    switch (operation) {
    case OPERATOR_EQUAL:
        return make_bool(value__equal(run, a, b));
    case OPERATOR_UNEQUAL:
        return make_bool(!value__equal(run, a, b));
    case OPERATOR_LESS:
    case OPERATOR_LESS_EQUAL:
    case OPERATOR_GREATER:
    case OPERATOR_GREATER_EQUAL:
        return make_bool(compare_ordered(run, operation, a, b));
    case OPERATOR_IN:
    case OPERATOR_NOT_IN:
        return make_bool(contains(run, operation, a, b) == (operation == OPERATOR_IN));
    default:
        break;
    }
    if (value__is_integer(a) && (operation == OPERATOR_LEFT || operation == OPERATOR_RIGHT)) {
        return shift_integer(run, operation, a, b);
    }
    if (value__is_integer(a) && value__is_integer(b)) {
        return calculate_integers(run, operation, a, b);
    }
    if ((value__is_integer(a) || a.kind == KIND_FLOAT) && (value__is_integer(b) || b.kind == KIND_FLOAT)) {
        return calculate_floats(run, operation, a, b);
    }
    if (operation == OPERATOR_MODULO && a.kind == KIND_STRING) {
        return make(KIND_STRING, text__percent(run, as_text(a), b));
    }
    if (operation == OPERATOR_MULTIPLY && is_repeatable(a) && value__is_integer(b)) {
        return multiply_sequence(run, a, b);
    }
    if (operation == OPERATOR_MULTIPLY && value__is_integer(a) && is_repeatable(b)) {
        return multiply_sequence(run, b, a);
    }
    if (a.kind != b.kind) {
        fail_unknown_operation(run, operation, a, b);
    }
    if (a.kind == KIND_SET) {
        return calculate_sets(run, operation, a, b);
    }
    if (operation == OPERATOR_ADD && (a.kind == KIND_STRING || a.kind == KIND_BYTES)) {
        return make(a.kind, text__join(run, as_text(a), as_text(b)));
    }
    if (operation == OPERATOR_ADD && a.kind == KIND_LIST) {
        return join_lists(run, a, b);
    }
    if (operation == OPERATOR_ADD && a.kind == KIND_TUPLE) {
        return join_tuples(run, a, b);
    }
    if (operation == OPERATOR_OR && a.kind == KIND_DICT) {
        struct table *made = table__copy(run, as_table(a));
        table__update(run, made, as_table(b));
        return make(KIND_DICT, made);
    }
    fail_unknown_operation(run, operation, a, b);
}

value_t value__assign_binary(struct starlark *run, enum operation operation, value_t a, value_t b)
{
    struct iterator iterator;
    /* Lists and dicts grow in place. */
    if (operation == OPERATOR_ADD && a.kind == KIND_LIST && iterator__open(b, &iterator)) {
        iterator__close(&iterator);
        guard__check(run, &as_list(a)->guard, "apply += to", "list");
        list__extend(run, as_list(a), b);
        return a;
    }
    if (operation == OPERATOR_OR && a.kind == KIND_DICT && b.kind == KIND_DICT) {
        guard__check(run, &as_table(a)->guard, "insert into", "hash table");
        if (as_table(a) != as_table(b)) {
            table__update(run, as_table(a), as_table(b));
        }
        return a;
    }
    return value__binary(run, operation, a, b);
}

value_t value__unary(struct starlark *run, char operation, value_t a)
{
    if (value__is_integer(a)) {
        if (operation == '-') {
            return integer__negate(run, a);
        }
        /* ~x is -x - 1. */
        return operation == '~' ? integer__subtract(run, integer__negate(run, a), make_int(1)) : a;
    }
    if (a.kind == KIND_FLOAT && operation != '~') {
        return operation == '-' ? make_float(-a.as.real) : a;
    }
    run__fail(run, "unknown unary op: %c %s", operation, value__type(a));
}
