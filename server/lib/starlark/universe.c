/* The table of built-in functions, and those that print, fail and inspect attributes. */
#include "tree.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static int compare_names(const void *a, const void *b)
{
    return text__compare(as_text(*(const value_t *)a), as_text(*(const value_t *)b));
}

static value_t call_dir(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    value_t value = arguments->values[0];
    struct list *list = list__new(run, 0);
    const struct method_table *table = method__table(value);
    for (size_t i = 0; table != NULL && i < table->count; i++) {
        list__append(run, list,
                     make(KIND_STRING, text__new(run, table->methods[i].name, strlen(table->methods[i].name))));
    }
    if (value.kind == KIND_OBJECT) {
        const struct object *object = value.as.at;
        for (size_t i = 0; i < object->len; i++) {
            list__append(run, list, make(KIND_STRING, object->fields[i].name));
        }
        if (list->len > 0) {
            qsort(list->items, list->len, sizeof(value_t), compare_names);
        }
    }
    return make(KIND_LIST, list);
}

/* Joins the arguments of print() and fail(). */
static struct text *join_arguments(struct starlark *run, const struct arguments *arguments)
{
    static const char *const names[] = {"sep"};
    value_t separator = {0};
    struct writer writer = {.run = run};
    arguments__options(run, arguments, names, 1, &separator);
    if (separator.kind != KIND_UNBOUND && separator.kind != KIND_STRING) {
        run__fail(run, "for parameter \"sep\": got %s, want string", value__type(separator));
    }
    for (size_t i = 0; i < arguments->count; i++) {
        if (i > 0 && separator.kind == KIND_STRING) {
            write__bytes(&writer, as_text(separator)->at, as_text(separator)->len);
        } else if (i > 0) {
            write__bytes(&writer, " ", 1);
        }
        value_t value = arguments->values[i];
        const struct text *text = value.kind == KIND_BYTES ? as_text(value) : value__string(run, value);
        write__bytes(&writer, text->at, text->len);
    }
    return write__done(&writer);
}

static value_t call_fail(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const struct text *text = join_arguments(run, arguments);
    run__fail(run, "%.*s", (int)(text->len < 4096 ? text->len : 4096), text->at);
}

static value_t call_getattr(struct starlark *run, value_t self, const struct arguments *arguments)
{
    value_t value;
    arguments__count(run, arguments, 2, 3);
    const struct text *name = arguments__string(run, arguments, 1);
    if (value__field(run, arguments->values[0], name, &value)) {
        return value;
    }
    if (arguments->count == 2) {
        value__no_field(run, arguments->values[0], name);
    }
    return arguments->values[2];
}

static value_t call_hasattr(struct starlark *run, value_t self, const struct arguments *arguments)
{
    value_t value;
    arguments__count(run, arguments, 2, 2);
    return make_bool(value__field(run, arguments->values[0], arguments__string(run, arguments, 1), &value));
}

static value_t call_print(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const struct text *line = join_arguments(run, arguments);
    if (run->host.print != NULL) {
        run->host.print(run->host.payload, line->at, line->len);
    }
    return make_none();
}

const struct builtin universe_functions[] = {
    {.name = "abs", .call = universe__abs},
    {.name = "all", .call = universe__all},
    {.name = "any", .call = universe__any},
    {.name = "bool", .call = universe__bool},
    {.name = "bytes", .call = universe__bytes},
    {.name = "chr", .call = universe__chr},
    {.name = "dict", .call = universe__dict},
    {.name = "dir", .call = call_dir},
    {.name = "enumerate", .call = universe__enumerate},
    {.name = "fail", .call = call_fail},
    {.name = "float", .call = universe__float},
    {.name = "getattr", .call = call_getattr},
    {.name = "hasattr", .call = call_hasattr},
    {.name = "hash", .call = universe__hash},
    {.name = "int", .call = universe__int},
    {.name = "len", .call = universe__len},
    {.name = "list", .call = universe__list},
    {.name = "max", .call = universe__max},
    {.name = "min", .call = universe__min},
    {.name = "ord", .call = universe__ord},
    {.name = "print", .call = call_print},
    {.name = "range", .call = universe__range},
    {.name = "repr", .call = universe__repr},
    {.name = "reversed", .call = universe__reversed},
    {.name = "set", .call = universe__set},
    {.name = "sorted", .call = universe__sorted},
    {.name = "str", .call = universe__str},
    {.name = "tuple", .call = universe__tuple},
    {.name = "type", .call = universe__type},
    {.name = "zip", .call = universe__zip},
};
const size_t universe_function_count = countof(universe_functions);
