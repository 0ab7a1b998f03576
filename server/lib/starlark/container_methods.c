/* Methods of lists, dicts and sets. */
#include "core.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

static value_t list_append(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    guard__check(run, &as_list(self)->guard, "append to", "list");
    list__append(run, as_list(self), arguments->values[0]);
    return make_none();
}

static value_t list_clear(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 0, 0);
    guard__check(run, &as_list(self)->guard, "clear", "list");
    as_list(self)->len = 0;
    return make_none();
}

static value_t list_extend(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct iterator iterator;
    arguments__count(run, arguments, 1, 1);
    arguments__iterable(run, arguments, 0, &iterator);
    iterator__close(&iterator);
    guard__check(run, &as_list(self)->guard, "extend", "list");
    list__extend(run, as_list(self), arguments->values[0]);
    return make_none();
}

static value_t list_index(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const struct list *list = as_list(self);
    arguments__count(run, arguments, 1, 3);
    int64_t len = (int64_t)list->len;
    int64_t from = index__limit(run, arguments->count > 1 ? arguments->values[1] : make_none(), 0, len, "start index");
    int64_t to = index__limit(run, arguments->count > 2 ? arguments->values[2] : make_none(), len, len, "end index");
    for (int64_t i = from; i < to; i++) {
        run__spend(run, 1);
        if (value__equal(run, list->items[i], arguments->values[0])) {
            return make_int(i);
        }
    }
    run__fail(run, "value not in list");
}

static value_t list_insert(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct list *list = as_list(self);
    arguments__count(run, arguments, 2, 2);
    int64_t at = arguments__int(run, arguments, 0, 0), len = (int64_t)list->len;
    guard__check(run, &list->guard, "insert into", "list");
    at = index__limit(run, make_int(at), 0, len, "index");
    list__append(run, list, make_none());
    run__spend(run, (uint64_t)(len - at) / 16);
    memmove(list->items + at + 1, list->items + at, (size_t)(len - at) * sizeof(value_t));
    list->items[at] = arguments->values[1];
    return make_none();
}

static void remove_item(struct starlark *run, struct list *list, size_t at)
{
    run__spend(run, (list->len - at) / 16);
    memmove(list->items + at, list->items + at + 1, (list->len - at - 1) * sizeof(value_t));
    list->len--;
}

static value_t list_pop(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct list *list = as_list(self);
    arguments__count(run, arguments, 0, 1);
    value_t index = make_int(arguments__int(run, arguments, 0, -1));
    value_t item = value__index(run, self, index);
    guard__check(run, &list->guard, "pop from", "list");
    remove_item(run, list, (size_t)(index.as.number < 0 ? index.as.number + (int64_t)list->len : index.as.number));
    return item;
}

static value_t list_remove(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct list *list = as_list(self);
    arguments__count(run, arguments, 1, 1);
    guard__check(run, &list->guard, "remove from", "list");
    for (size_t i = 0; i < list->len; i++) {
        run__spend(run, 1);
        if (value__equal(run, list->items[i], arguments->values[0])) {
            remove_item(run, list, i);
            return make_none();
        }
    }
    run__fail(run, "element not found");
}

static const struct method list_table[] = {
    {"append", list_append}, {"clear", list_clear}, {"extend", list_extend}, {"index", list_index},
    {"insert", list_insert}, {"pop", list_pop},     {"remove", list_remove},
};
const struct method_table list_methods = {list_table, COUNT(list_table)};

static value_t clear_table(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 0, 0);
    guard__check(run, &as_table(self)->guard, "clear", "hash table");
    table__clear(run, as_table(self));
    return make_none();
}

static value_t dict_get(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 2);
    const struct entry *entry = table__find(run, as_table(self), arguments->values[0]);
    return entry != NULL ? entry->item : arguments->count > 1 ? arguments->values[1] : make_none();
}

enum part { PART_KEY, PART_ITEM, PART_BOTH };

static value_t list_entries(struct starlark *run, value_t self, const struct arguments *arguments, enum part part)
{
    const struct table *table = as_table(self);
    const struct entry *entry;
    arguments__count(run, arguments, 0, 0);
    struct list *list = list__new(run, table->len);
    run__spend(run, table->len / 4);
    for (size_t at = 0; (entry = table__next(table, &at)) != NULL;) {
        list->items[list->len++] = part == PART_KEY    ? entry->key
                                   : part == PART_ITEM ? entry->item
                                                       : tuple__pair(run, entry->key, entry->item);
    }
    return make(KIND_LIST, list);
}

static value_t dict_items(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return list_entries(run, self, arguments, PART_BOTH);
}

static value_t dict_keys(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return list_entries(run, self, arguments, PART_KEY);
}

static value_t dict_values(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return list_entries(run, self, arguments, PART_ITEM);
}

static value_t dict_pop(struct starlark *run, value_t self, const struct arguments *arguments)
{
    value_t item;
    arguments__count(run, arguments, 1, 2);
    guard__check(run, &as_table(self)->guard, "delete from", "hash table");
    if (table__remove(run, as_table(self), arguments->values[0], &item)) {
        return item;
    }
    if (arguments->count == 1) {
        run__fail(run, "missing key");
    }
    return arguments->values[1];
}

/* Removes and returns the oldest entry. */
static struct entry pop_first(struct starlark *run, value_t self, const struct arguments *arguments, const char *type)
{
    size_t at = 0;
    arguments__count(run, arguments, 0, 0);
    const struct entry *entry = table__next(as_table(self), &at);
    if (entry == NULL) {
        run__fail(run, "empty %s", type);
    }
    guard__check(run, &as_table(self)->guard, "delete from", "hash table");
    const struct entry first = *entry;
    table__remove(run, as_table(self), first.key, NULL);
    return first;
}

static value_t dict_popitem(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const struct entry entry = pop_first(run, self, arguments, "dict");
    return tuple__pair(run, entry.key, entry.item);
}

static value_t dict_setdefault(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 2);
    const struct entry *entry = table__find(run, as_table(self), arguments->values[0]);
    if (entry != NULL) {
        return entry->item;
    }
    value_t item = arguments->count > 1 ? arguments->values[1] : make_none();
    guard__check(run, &as_table(self)->guard, "insert into", "hash table");
    table__set(run, as_table(self), arguments->values[0], item);
    return item;
}

static void add_pair(struct starlark *run, struct table *table, value_t pair, size_t number)
{
    struct iterator iterator;
    value_t parts[2] = {0}, part;
    size_t len = 0;
    if (!iterator__open(pair, &iterator)) {
        run__fail(run, "dictionary update sequence element #%zu is not iterable (%s)", number, value__type(pair));
    }
    for (; iterator__next(run, &iterator, &part); len++) {
        run__spend(run, 1);
        if (len < 2) {
            parts[len] = part;
        }
    }
    iterator__close(&iterator);
    if (len != 2) {
        run__fail(run, "dictionary update sequence element #%zu has length %zu, want 2", number, len);
    }
    table__set(run, table, parts[0], parts[1]);
}

void table__update_from(struct starlark *run, struct table *table, const struct arguments *arguments)
{
    if (arguments->count > 1) {
        run__fail(run, "got %zu arguments, want at most 1", arguments->count);
    }
    if (arguments->count == 1 && arguments->values[0].kind == KIND_DICT) {
        if (as_table(arguments->values[0]) != table) {
            table__update(run, table, as_table(arguments->values[0]));
        }
    } else if (arguments->count == 1) {
        struct iterator iterator;
        value_t pair;
        if (!iterator__open(arguments->values[0], &iterator)) {
            run__fail(run, "got %s, want iterable", value__type(arguments->values[0]));
        }
        for (size_t i = 0; iterator__next(run, &iterator, &pair); i++) {
            add_pair(run, table, pair, i);
        }
        iterator__close(&iterator);
    }
    for (size_t i = 0; i < arguments->named; i++) {
        table__set(run, table, make(KIND_STRING, arguments->names[i]), arguments->values[arguments->count + i]);
    }
}

static value_t dict_update(struct starlark *run, value_t self, const struct arguments *arguments)
{
    guard__check(run, &as_table(self)->guard, "insert into", "hash table");
    table__update_from(run, as_table(self), arguments);
    return make_none();
}

static const struct method dict_table[] = {
    {"clear", clear_table},  {"get", dict_get},         {"items", dict_items},           {"keys", dict_keys},
    {"pop", dict_pop},       {"popitem", dict_popitem}, {"setdefault", dict_setdefault}, {"update", dict_update},
    {"values", dict_values},
};
const struct method_table dict_methods = {dict_table, COUNT(dict_table)};

static value_t set_add(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    /* Adding an existing element changes nothing. */
    if (table__find(run, as_table(self), arguments->values[0]) == NULL) {
        guard__check(run, &as_table(self)->guard, "insert into", "hash table");
        table__set(run, as_table(self), arguments->values[0], make_none());
    }
    return make_none();
}

static value_t set_remove(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    guard__check(run, &as_table(self)->guard, "delete from", "hash table");
    if (!table__remove(run, as_table(self), arguments->values[0], NULL)) {
        run__fail(run, "missing key");
    }
    return make_none();
}

static value_t set_discard(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    if (table__find(run, as_table(self), arguments->values[0]) != NULL) {
        guard__check(run, &as_table(self)->guard, "delete from", "hash table");
        table__remove(run, as_table(self), arguments->values[0], NULL);
    }
    return make_none();
}

static value_t set_pop(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return pop_first(run, self, arguments, "set").key;
}

/* Returns the argument if it is a set, or else a new set of its items. */
static struct table *set_of(struct starlark *run, const struct arguments *arguments, size_t index)
{
    struct iterator iterator;
    value_t item;
    if (arguments->values[index].kind == KIND_SET) {
        return as_table(arguments->values[index]);
    }
    struct table *table = table__new(run, 0);
    arguments__iterable(run, arguments, index, &iterator);
    while (iterator__next(run, &iterator, &item)) {
        run__spend(run, 1);
        table__set(run, table, item, make_none());
    }
    iterator__close(&iterator);
    return table;
}

/* Returns a new set: `self` combined with each argument in turn. */
static value_t combine_sets(struct starlark *run, value_t self, const struct arguments *arguments,
                            enum operation operation)
{
    value_t made = make(KIND_SET, table__copy(run, as_table(self)));
    if (arguments->named > 0) {
        run__fail(run, "unexpected keyword arguments");
    }
    for (size_t i = 0; i < arguments->count; i++) {
        made = value__binary(run, operation, made, make(KIND_SET, set_of(run, arguments, i)));
    }
    return made;
}

static value_t set_union(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return combine_sets(run, self, arguments, OPERATOR_OR);
}

static value_t set_difference(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return combine_sets(run, self, arguments, OPERATOR_SUBTRACT);
}

static value_t set_intersection(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return combine_sets(run, self, arguments, OPERATOR_AND);
}

static value_t set_symmetric_difference(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    return combine_sets(run, self, arguments, OPERATOR_XOR);
}

static value_t set_issubset(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    return value__binary(run, OPERATOR_LESS_EQUAL, self, make(KIND_SET, set_of(run, arguments, 0)));
}

static value_t set_issuperset(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    return value__binary(run, OPERATOR_GREATER_EQUAL, self, make(KIND_SET, set_of(run, arguments, 0)));
}

static value_t set_update(struct starlark *run, value_t self, const struct arguments *arguments)
{
    if (arguments->named > 0) {
        run__fail(run, "unexpected keyword arguments");
    }
    guard__check(run, &as_table(self)->guard, "insert into", "hash table");
    for (size_t i = 0; i < arguments->count; i++) {
        const struct table *with = set_of(run, arguments, i);
        if (with != as_table(self)) {
            table__update(run, as_table(self), with);
        }
    }
    return make_none();
}

static const struct method set_table[] = {
    {"add", set_add},
    {"clear", clear_table},
    {"difference", set_difference},
    {"discard", set_discard},
    {"intersection", set_intersection},
    {"issubset", set_issubset},
    {"issuperset", set_issuperset},
    {"pop", set_pop},
    {"remove", set_remove},
    {"symmetric_difference", set_symmetric_difference},
    {"union", set_union},
    {"update", set_update},
};
const struct method_table set_methods = {set_table, COUNT(set_table)};
