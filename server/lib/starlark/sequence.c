/* Lists, tuples and ranges, and the operations on any value that has a length, an index or an order. */
#include "core.h"

struct list *list__new(struct starlark *run, size_t size)
{
    struct list *list = run__allocate(run, sizeof(*list));
    *list = (struct list){.size = size};
    if (size > SIZE_MAX / 64) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    if (size > 0) {
        list->items = run__block(run, size * sizeof(value_t));
    }
    return list;
}

void list__append(struct starlark *run, struct list *list, value_t item)
{
    if (list->len == list->size) {
        size_t size = list->size < 4 ? 4 : list->size * 2;
        value_t *items = run__block(run, size * sizeof(value_t));
        if (list->len > 0) {
            memcpy(items, list->items, list->len * sizeof(value_t));
        }
        run__spend(run, list->len / 16);
        run__release(run, list->items, list->size * sizeof(value_t));
        list->items = items;
        list->size = size;
    }
    list->items[list->len++] = item;
}

void list__extend(struct starlark *run, struct list *list, value_t with)
{
    struct iterator iterator;
    value_t item;
    if (with.kind == KIND_LIST) {
        /* It may be the list itself, so take its length first. */
        size_t len = as_list(with)->len;
        run__spend(run, len);
        for (size_t i = 0; i < len; i++) {
            list__append(run, list, as_list(with)->items[i]);
        }
        return;
    }
    if (!iterator__open(with, &iterator)) {
        run__fail(run, "%s value is not iterable", value__type(with));
    }
    while (iterator__next(run, &iterator, &item)) {
        run__spend(run, 1);
        list__append(run, list, item);
    }
    iterator__close(&iterator);
}

struct tuple *tuple__new(struct starlark *run, size_t len)
{
    if (len > SIZE_MAX / 64) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    struct tuple *tuple = run__allocate(run, sizeof(*tuple) + len * sizeof(value_t));
    tuple->len = len;
    return tuple;
}

value_t tuple__pair(struct starlark *run, value_t a, value_t b)
{
    struct tuple *tuple = tuple__new(run, 2);
    tuple->items[0] = a;
    tuple->items[1] = b;
    return make(KIND_TUPLE, tuple);
}

void guard__check(struct starlark *run, const struct guard *guard, const char *what, const char *type)
{
    if (guard->frozen) {
        run__fail(run, "cannot %s frozen %s", what, type);
    }
    if (guard->iterators > 0) {
        run__fail(run, "cannot %s %s during iteration", what, type);
    }
}

int64_t value__length(value_t value)
{
    switch ((enum kind)value.kind) {
    case KIND_STRING:
    case KIND_BYTES:
        return (int64_t)as_text(value)->len;
    case KIND_LIST:
        return (int64_t)as_list(value)->len;
    case KIND_TUPLE:
        return (int64_t)as_tuple(value)->len;
    case KIND_DICT:
    case KIND_SET:
        return as_table(value)->len;
    case KIND_RANGE:
        return as_range(value)->len;
    case KIND_VIEW: {
        const struct view *view = value.as.at;
        if (view->type == VIEW_ELEMS || view->type == VIEW_ELEM_ORDS || view->type == VIEW_BYTES) {
            return (int64_t)view->text->len;
        }
        return -1;
    }
    default:
        return -1;
    }
}

int64_t value__int64(struct starlark *run, value_t value, const char *where)
{
    if (value.kind == KIND_INT) {
        return value.as.number;
    }
    if (value.kind != KIND_BIG) {
        run__fail(run, "%s: got %s, want int", where, value__type(value));
    }
    const struct text *text = value__repr(run, value);
    run__fail(run, "%s: %.*s out of range (want value in signed 64-bit range)", where, (int)text->len, text->at);
}

/* Converts an index that may count from the end to a position. */
static size_t index_of(struct starlark *run, value_t of, value_t index, int64_t len)
{
    const char *type = value__type(of);
    if (value__is_integer(index) && !value__is_small(index)) {
        const struct text *text = value__repr(run, index);
        run__fail(run, "%s index: %.*s out of range", type, (int)text->len, text->at);
    }
    if (index.kind != KIND_INT) {
        run__fail(run, "%s index: got %s, want int", type, value__type(index));
    }
    int64_t number = index.as.number, at = number < 0 ? number + len : number;
    if (at >= 0 && at < len) {
        return (size_t)at;
    }
    if (len == 0) {
        run__fail(run, "index %lld out of range: empty %s", (long long)number, type);
    }
    run__fail(run, "%s index %lld out of range [%lld:%lld]", type, (long long)number, (long long)-len,
              (long long)len - 1);
}

value_t value__index(struct starlark *run, value_t of, value_t index)
{
    switch ((enum kind)of.kind) {
    case KIND_LIST:
        return as_list(of)->items[index_of(run, of, index, (int64_t)as_list(of)->len)];
    case KIND_TUPLE:
        return as_tuple(of)->items[index_of(run, of, index, (int64_t)as_tuple(of)->len)];
    case KIND_DICT: {
        const struct entry *entry = table__find(run, as_table(of), index);
        if (entry != NULL) {
            return entry->item;
        }
        const struct text *text = value__repr(run, index);
        run__fail(run, "key %.*s not in dict", (int)text->len, text->at);
    }
    case KIND_STRING:
    case KIND_BYTES: {
        size_t at = index_of(run, of, index, (int64_t)as_text(of)->len);
        return make(of.kind, text__part(run, as_text(of), at, at + 1));
    }
    case KIND_RANGE: {
        const struct range *range = as_range(of);
        return make_int(range->start + (int64_t)index_of(run, of, index, range->len) * range->step);
    }
    default:
        run__fail(run, "unhandled index operation %s[%s]", value__type(of), value__type(index));
    }
}

void value__set_index(struct starlark *run, value_t of, value_t index, value_t item)
{
    if (of.kind == KIND_LIST) {
        struct list *list = as_list(of);
        int64_t len = (int64_t)list->len;
        if (index.kind != KIND_INT) {
            run__fail(run, "got %s, want int", value__type(index));
        }
        size_t at = index_of(run, of, index, len);
        guard__check(run, &list->guard, "assign to element of", "list");
        list->items[at] = item;
    } else if (of.kind == KIND_DICT) {
        guard__check(run, &as_table(of)->guard, "insert into", "hash table");
        table__set(run, as_table(of), index, item);
    } else {
        run__fail(run, "%s value does not support item assignment", value__type(of));
    }
}

int64_t index__limit(struct starlark *run, value_t given, int64_t otherwise, int64_t len, const char *what)
{
    if (given.kind == KIND_NONE || given.kind == KIND_UNBOUND) {
        return otherwise;
    }
    if (!value__is_integer(given)) {
        run__fail(run, "invalid %s: got %s, want int", what, value__type(given));
    }
    if (given.kind == KIND_BIG) {
        return integer__sign(given) < 0 ? 0 : len;
    }
    int64_t at = given.as.number < 0 ? given.as.number + len : given.as.number;
    return at < 0 ? 0 : at > len ? len : at;
}

/* Returns a range that begins at `from` and has `len` numbers. */
static value_t range_of(struct starlark *run, const struct range *range, int64_t from, int64_t step, int64_t len,
                        int64_t to)
{
    struct range *made = run__allocate(run, sizeof(*made));
    /* If a number overflows, the range has at most one item, and that number is never used. */
    *made = (struct range){.start = (int64_t)((uint64_t)range->start + (uint64_t)from * (uint64_t)range->step),
                           .stop = (int64_t)((uint64_t)range->start + (uint64_t)to * (uint64_t)range->step),
                           .step = (int64_t)((uint64_t)range->step * (uint64_t)step),
                           .len = len};
    return make(KIND_RANGE, made);
}

value_t value__slice(struct starlark *run, value_t of, value_t from, value_t to, value_t step)
{
    if (of.kind != KIND_STRING && of.kind != KIND_BYTES && of.kind != KIND_LIST && of.kind != KIND_TUPLE &&
        of.kind != KIND_RANGE) {
        run__fail(run, "invalid slice operand %s", value__type(of));
    }
    int64_t len = value__length(of), by = 1;
    if (step.kind != KIND_NONE && step.kind != KIND_UNBOUND) {
        if (!value__is_integer(step)) {
            run__fail(run, "invalid slice step: got %s, want int", value__type(step));
        }
        by = step.kind == KIND_BIG ? integer__sign(step) * INT64_MAX : step.as.number;
        if (by == 0) {
            run__fail(run, "zero is not a valid slice step");
        }
    }
    int64_t start, end, count;
    if (by > 0) {
        start = index__limit(run, from, 0, len, "start index");
        end = index__limit(run, to, len, len, "end index");
        count = end > start ? (end - start - 1) / by + 1 : 0;
    } else {
        /* With a negative step, the index before the first item is -1. */
        start = index__limit(run, from, len - 1, len, "start index");
        if (start >= len) {
            start = len - 1;
        }
        if (from.kind == KIND_INT && from.as.number < -len) {
            start = -1;
        }
        end = index__limit(run, to, -1, len, "end index");
        if (to.kind == KIND_INT && to.as.number < -len) {
            end = -1;
        }
        count = start > end ? (start - end - 1) / (by == INT64_MIN ? INT64_MAX : -by) + 1 : 0;
    }
    if (of.kind == KIND_RANGE) {
        return range_of(run, as_range(of), start, by, count, end);
    }
    if (of.kind == KIND_STRING || of.kind == KIND_BYTES) {
        if (by == 1) {
            return make(of.kind, text__part(run, as_text(of), (size_t)start, (size_t)(start + count)));
        }
        run__spend(run, (uint64_t)count / 8);
        char *bytes = run__allocate(run, (size_t)count);
        for (int64_t i = 0; i < count; i++) {
            bytes[i] = as_text(of)->at[start + i * by];
        }
        const struct text text = {.at = bytes, .len = (size_t)count};
        return make(of.kind, text__part(run, &text, 0, (size_t)count));
    }
    run__spend(run, (uint64_t)count / 8);
    const value_t *items = of.kind == KIND_LIST ? as_list(of)->items : as_tuple(of)->items;
    value_t *made;
    value_t result;
    if (of.kind == KIND_LIST) {
        struct list *list = list__new(run, (size_t)count);
        list->len = (size_t)count;
        made = list->items;
        result = make(KIND_LIST, list);
    } else {
        struct tuple *tuple = tuple__new(run, (size_t)count);
        made = tuple->items;
        result = make(KIND_TUPLE, tuple);
    }
    for (int64_t i = 0; i < count; i++) {
        made[i] = items[start + i * by];
    }
    return result;
}

bool iterator__open(value_t over, struct iterator *iterator)
{
    *iterator = (struct iterator){.over = over};
    switch ((enum kind)over.kind) {
    case KIND_LIST:
        as_list(over)->guard.iterators++;
        return true;
    case KIND_DICT:
    case KIND_SET:
        as_table(over)->guard.iterators++;
        return true;
    case KIND_RANGE:
        iterator->number = as_range(over)->start;
        return true;
    case KIND_TUPLE:
    case KIND_VIEW:
        return true;
    default:
        return false;
    }
}

static bool next_of_view(struct starlark *run, struct iterator *iterator, value_t *item)
{
    const struct view *view = iterator->over.as.at;
    const struct text *text = view->text;
    if (iterator->at >= text->len) {
        return false;
    }
    size_t from = iterator->at, len = 1;
    uint32_t character = (unsigned char)text->at[from];
    if (view->type == VIEW_CODEPOINTS || view->type == VIEW_CODEPOINT_ORDS) {
        character = text__character(text->at + from, text->at + text->len, &len);
    }
    iterator->at += len;
    if (view->type != VIEW_ELEMS && view->type != VIEW_CODEPOINTS) {
        *item = make_int(character);
    } else {
        /* An invalid UTF-8 byte counts as the replacement character. */
        const bool broken = view->type == VIEW_CODEPOINTS && character == 0xfffd && len == 1;
        *item = make(KIND_STRING, broken ? text__new(run, "\xef\xbf\xbd", 3) : text__part(run, text, from, from + len));
    }
    return true;
}

bool iterator__next(struct starlark *run, struct iterator *iterator, value_t *item)
{
    value_t over = iterator->over;
    switch ((enum kind)over.kind) {
    case KIND_RANGE:
        if ((int64_t)iterator->at >= as_range(over)->len) {
            return false;
        }
        *item = make_int(iterator->number);
        iterator->at++;
        iterator->number = (int64_t)((uint64_t)iterator->number + (uint64_t)as_range(over)->step);
        return true;
    case KIND_LIST:
        if (iterator->at >= as_list(over)->len) {
            return false;
        }
        *item = as_list(over)->items[iterator->at++];
        return true;
    case KIND_TUPLE:
        if (iterator->at >= as_tuple(over)->len) {
            return false;
        }
        *item = as_tuple(over)->items[iterator->at++];
        return true;
    case KIND_DICT:
    case KIND_SET: {
        const struct entry *entry = table__next(as_table(over), &iterator->at);
        if (entry == NULL) {
            return false;
        }
        *item = entry->key;
        return true;
    }
    default:
        return next_of_view(run, iterator, item);
    }
}

void iterator__close(struct iterator *iterator)
{
    if (iterator->over.kind == KIND_LIST) {
        as_list(iterator->over)->guard.iterators--;
    } else if (iterator->over.kind == KIND_DICT || iterator->over.kind == KIND_SET) {
        as_table(iterator->over)->guard.iterators--;
    }
}
