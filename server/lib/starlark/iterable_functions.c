/* The built-in functions that create containers and ranges, or that work on all items of an iterable. */
#include "tree.h"
#include <string.h>

static void check_callable(struct starlark *run, value_t value, const char *parameter)
{
    if (value.kind != KIND_FUNCTION && value.kind != KIND_BUILTIN) {
        run__fail(run, "for parameter \"%s\": got %s, want callable", parameter, value__type(value));
    }
}

static value_t call_key(struct starlark *run, value_t key, value_t item)
{
    if (key.kind == KIND_UNBOUND) {
        return item;
    }
    const struct arguments arguments = {.values = &item, .count = 1};
    return value__call(run, key, &arguments);
}

/* Whether any item has the truth value `wanted`. */
static bool has_item(struct starlark *run, const struct arguments *arguments, bool wanted)
{
    struct iterator iterator;
    value_t item;
    bool found = false;
    arguments__count(run, arguments, 1, 1);
    arguments__iterable(run, arguments, 0, &iterator);
    while (!found && iterator__next(run, &iterator, &item)) {
        run__spend(run, 1);
        found = value__true(item) == wanted;
    }
    iterator__close(&iterator);
    return found;
}

value_t universe__all(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_bool(!has_item(run, arguments, false));
}

value_t universe__any(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_bool(has_item(run, arguments, true));
}

value_t universe__dict(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct table *table = table__new(run, 0);
    table__update_from(run, table, arguments);
    return make(KIND_DICT, table);
}

value_t universe__enumerate(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct iterator iterator;
    value_t item;
    arguments__count(run, arguments, 1, 2);
    arguments__iterable(run, arguments, 0, &iterator);
    int64_t number = arguments__int(run, arguments, 1, 0);
    struct list *list = list__new(run, 0);
    for (value_t at = make_int(number); iterator__next(run, &iterator, &item);
         at = integer__add(run, at, make_int(1))) {
        run__spend(run, 1);
        list__append(run, list, tuple__pair(run, at, item));
    }
    iterator__close(&iterator);
    return make(KIND_LIST, list);
}

value_t universe__len(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    int64_t len = value__length(arguments->values[0]);
    if (len < 0) {
        run__fail(run, "value of type %s has no len", value__type(arguments->values[0]));
    }
    return make_int(len);
}

/* Returns a new list of an iterable's items, or an empty one without an argument. */
static struct list *list_of(struct starlark *run, const struct arguments *arguments, size_t min)
{
    struct iterator iterator;
    arguments__count(run, arguments, min, 1);
    struct list *list = list__new(run, 0);
    if (arguments->count > 0) {
        arguments__iterable(run, arguments, 0, &iterator);
        iterator__close(&iterator);
        list__extend(run, list, arguments->values[0]);
    }
    return list;
}

value_t universe__list(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make(KIND_LIST, list_of(run, arguments, 0));
}

value_t universe__tuple(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const struct list *list = list_of(run, arguments, 0);
    struct tuple *tuple = tuple__new(run, list->len);
    if (list->len > 0) {
        memcpy(tuple->items, list->items, list->len * sizeof(value_t));
    }
    return make(KIND_TUPLE, tuple);
}

value_t universe__reversed(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct list *list = list_of(run, arguments, 1);
    for (size_t i = 0; i < list->len / 2; i++) {
        value_t item = list->items[i];
        list->items[i] = list->items[list->len - 1 - i];
        list->items[list->len - 1 - i] = item;
    }
    return make(KIND_LIST, list);
}

static value_t find_extreme(struct starlark *run, const struct arguments *arguments, const char *operation)
{
    static const char *const names[] = {"key"};
    value_t key = {0}, over, item, best = {0}, best_key = {0};
    arguments__options(run, arguments, names, 1, &key);
    if (key.kind != KIND_UNBOUND) {
        check_callable(run, key, "key");
    }
    if (arguments->count == 0) {
        run__fail_plainly(run, "%s requires at least one positional argument", *operation == '<' ? "min" : "max");
    }
    over = arguments->values[0];
    if (arguments->count > 1) {
        struct tuple *tuple = tuple__new(run, arguments->count);
        memcpy(tuple->items, arguments->values, arguments->count * sizeof(value_t));
        over = make(KIND_TUPLE, tuple);
    }
    struct iterator iterator;
    if (!iterator__open(over, &iterator)) {
        run__fail(run, "%s value is not iterable", value__type(over));
    }
    while (iterator__next(run, &iterator, &item)) {
        value_t item_key = call_key(run, key, item);
        run__spend(run, 1);
        if (best.kind != KIND_UNBOUND) {
            int order = value__compare(run, item_key, best_key, operation);
            if (*operation == '<' ? order >= 0 : order <= 0) {
                continue;
            }
        }
        best = item;
        best_key = item_key;
    }
    iterator__close(&iterator);
    if (best.kind == KIND_UNBOUND) {
        run__fail(run, "argument is an empty sequence");
    }
    return best;
}

value_t universe__max(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return find_extreme(run, arguments, ">");
}

value_t universe__min(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return find_extreme(run, arguments, "<");
}

value_t universe__range(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 3);
    int64_t start = arguments__int(run, arguments, 0, 0), stop = arguments__int(run, arguments, 1, 0);
    int64_t step = arguments__int(run, arguments, 2, 1);
    if (step == 0) {
        run__fail(run, "step argument must not be zero");
    }
    if (arguments->count == 1) {
        stop = start;
        start = 0;
    }
    __int128 way = step > 0 ? (__int128)stop - start : (__int128)start - stop;
    __int128 size = step > 0 ? step : -(__int128)step, len = way > 0 ? (way - 1) / size + 1 : 0;
    struct range *range = run__allocate(run, sizeof(*range));
    *range =
        (struct range){.start = start, .stop = stop, .step = step, .len = len > INT64_MAX ? INT64_MAX : (int64_t)len};
    return make(KIND_RANGE, range);
}

value_t universe__set(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct iterator iterator;
    value_t item;
    struct table *table = table__new(run, 0);
    arguments__count(run, arguments, 0, 1);
    if (arguments->count > 0) {
        arguments__iterable(run, arguments, 0, &iterator);
        while (iterator__next(run, &iterator, &item)) {
            run__spend(run, 1);
            table__set(run, table, item, make_none());
        }
        iterator__close(&iterator);
    }
    return make(KIND_SET, table);
}

struct sortable {
    value_t key, item;
};

static inline bool is_before(struct starlark *run, const struct sortable *a, const struct sortable *b)
{
    if (a->key.kind == KIND_INT && b->key.kind == KIND_INT) {
        return a->key.as.number < b->key.as.number;
    }
    return value__compare(run, a->key, b->key, "<") < 0;
}

/* A stable bottom-up merge sort. With `down`, the greatest item comes first. */
static struct sortable *merge_sort(struct starlark *run, struct sortable *items, struct sortable *other, size_t len,
                                   bool down)
{
    for (size_t width = 1; width < len; width *= 2) {
        run__spend(run, len);
        for (size_t from = 0; from < len; from += width * 2) {
            size_t middle = from + width < len ? from + width : len, end = middle + width < len ? middle + width : len;
            size_t a = from, b = middle;
            for (size_t to = from; to < end; to++) {
                bool right =
                    a == middle ||
                    (b < end && (down ? is_before(run, &items[a], &items[b]) : is_before(run, &items[b], &items[a])));
                other[to] = items[right ? b++ : a++];
            }
        }
        struct sortable *made = other;
        other = items;
        items = made;
    }
    return items;
}

value_t universe__sorted(struct starlark *run, value_t self, const struct arguments *arguments)
{
    static const char *const names[] = {"key", "reverse"};
    value_t options[2] = {0}, item;
    struct iterator iterator;
    arguments__options(run, arguments, names, 2, options);
    if (arguments->count != 1) {
        run__fail(run, "got %zu arguments, want 1", arguments->count);
    }
    if (!iterator__open(arguments->values[0], &iterator)) {
        run__fail(run, "for parameter iterable: got %s, want iterable", value__type(arguments->values[0]));
    }
    iterator__close(&iterator);
    if (options[0].kind != KIND_UNBOUND) {
        check_callable(run, options[0], "key");
    }
    if (options[1].kind != KIND_UNBOUND && options[1].kind != KIND_BOOL) {
        run__fail(run, "for parameter \"reverse\": got %s, want bool", value__type(options[1]));
    }
    run->frame->plain = true;
    struct list *list = list__new(run, 0);
    list__extend(run, list, arguments->values[0]);
    const size_t len = list->len, bytes = len * sizeof(struct sortable) + 1;
    struct sortable *items = run__block(run, bytes), *other = run__block(run, bytes);
    for (size_t i = 0; i < len; i++) {
        item = list->items[i];
        items[i] = (struct sortable){.key = call_key(run, options[0], item), .item = item};
    }
    const struct sortable *sorted = merge_sort(run, items, other, len, options[1].as.number != 0);
    for (size_t i = 0; i < len; i++) {
        list->items[i] = sorted[i].item;
    }
    run__release(run, items, bytes);
    run__release(run, other, bytes);
    return make(KIND_LIST, list);
}

value_t universe__zip(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const size_t count = arguments->count;
    struct list *list = list__new(run, 0);
    if (arguments->named > 0) {
        run__fail(run, "unexpected keyword arguments");
    }
    if (count == 0) {
        return make(KIND_LIST, list);
    }
    struct iterator *iterators = run__block(run, count * sizeof(*iterators));
    for (size_t i = 0; i < count; i++) {
        if (!iterator__open(arguments->values[i], &iterators[i])) {
            run__fail(run, "argument #%zu is not iterable: %s", i + 1, value__type(arguments->values[i]));
        }
    }
    for (bool more = true; more;) {
        struct tuple *tuple = tuple__new(run, count);
        run__spend(run, count);
        for (size_t i = 0; i < count && more; i++) {
            more = iterator__next(run, &iterators[i], &tuple->items[i]);
        }
        if (more) {
            list__append(run, list, make(KIND_TUPLE, tuple));
        }
    }
    for (size_t i = 0; i < count; i++) {
        iterator__close(&iterators[i]);
    }
    run__release(run, iterators, count * sizeof(*iterators));
    return make(KIND_LIST, list);
}
