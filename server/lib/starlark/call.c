/* Calls functions and binds their arguments, and looks up fields and methods. */
#include "tree.h"

static struct text *parameter_name(const struct definition *definition, uint32_t index)
{
    return definition->parameters[index].name;
}

[[noreturn]] static void fail_too_many_arguments(struct starlark *run, const struct definition *definition,
                                                 const struct arguments *arguments)
{
    if (definition__parameter_count(definition) == 0) {
        run__fail(run, "function %s accepts no arguments (%zu given)", definition->name,
                  arguments->count + arguments->named);
    }
    run__fail(run, "function %s accepts %s%u positional argument%s (%zu given)", definition->name,
              definition->required < definition->positional ? "at most " : "", definition->positional,
              definition->positional == 1 ? "" : "s", arguments->count);
}

[[noreturn]] static void fail_missing_arguments(struct starlark *run, const struct definition *definition,
                                                const value_t *slots, uint32_t count)
{
    struct writer names = {.run = run};
    unsigned number = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (slots[i].kind != KIND_UNBOUND) {
            continue;
        }
        const struct text *name = parameter_name(definition, i);
        write__bytes(&names, ", ", number++ > 0 ? 2 : 0);
        write__bytes(&names, name->at, name->len);
    }
    run__fail(run, "function %s missing %u argument%s (%.*s)", definition->name, number, number == 1 ? "" : "s",
              (int)names.len, names.at);
}

static void bind_named(struct starlark *run, const struct definition *definition, const struct arguments *arguments,
                       value_t *slots, struct table *dict)
{
    const uint32_t count = definition->positional + definition->by_name;
    for (size_t i = 0; i < arguments->named; i++) {
        struct text *name = arguments->names[i];
        value_t value = arguments->values[arguments->count + i];
        uint32_t at = 0;
        while (at < count && !text__equal(parameter_name(definition, at), name)) {
            at++;
        }
        run__spend(run, 1 + at / 16);
        bool known = at < count;
        if (!known && dict == NULL) {
            run__fail(run, "function %s got an unexpected keyword argument \"%.*s\"", definition->name, (int)name->len,
                      name->at);
        }
        if (known ? slots[at].kind != KIND_UNBOUND : table__find(run, dict, make(KIND_STRING, name)) != NULL) {
            run__fail(run, "function %s got multiple values for parameter \"%.*s\"", definition->name, (int)name->len,
                      name->at);
        }
        if (known) {
            slots[at] = value;
        } else {
            table__set(run, dict, make(KIND_STRING, name), value);
        }
    }
}

static void bind_arguments(struct starlark *run, const struct function *function, const struct arguments *arguments,
                           value_t *slots)
{
    const struct definition *definition = function->definition;
    const uint32_t count = definition->positional + definition->by_name;
    if (arguments->count > definition->positional && !definition->has_list) {
        fail_too_many_arguments(run, definition, arguments);
    }
    if (definition__parameter_count(definition) == 0 && arguments->named > 0) {
        fail_too_many_arguments(run, definition, arguments);
    }
    for (uint32_t i = 0; i < count; i++) {
        slots[i] = i < definition->positional && i < arguments->count ? arguments->values[i] : (value_t){0};
    }
    if (definition->has_list) {
        size_t more = arguments->count > definition->positional ? arguments->count - definition->positional : 0;
        struct tuple *tuple = tuple__new(run, more);
        if (more > 0) {
            memcpy(tuple->items, arguments->values + definition->positional, more * sizeof(value_t));
        }
        slots[count] = make(KIND_TUPLE, tuple);
    }
    struct table *dict = definition->has_dict ? table__new(run, 0) : NULL;
    if (dict != NULL) {
        slots[count + definition->has_list] = make(KIND_DICT, dict);
    }
    bind_named(run, definition, arguments, slots, dict);
    bool complete = true;
    for (uint32_t i = 0; i < count; i++) {
        if (slots[i].kind == KIND_UNBOUND && i >= definition->required) {
            slots[i] = function->defaults[i - definition->required];
        }
        complete &= slots[i].kind != KIND_UNBOUND;
    }
    if (!complete) {
        fail_missing_arguments(run, definition, slots, count);
    }
}

value_t value__call(struct starlark *run, value_t called, const struct arguments *arguments)
{
    if (called.kind == KIND_BUILTIN) {
        const struct builtin *builtin = called.as.at;
        return builtin__call(run, builtin, builtin->self, arguments);
    }
    if (called.kind != KIND_FUNCTION) {
        run__fail(run, "invalid call of non-function (%s)", value__type(called));
    }
    const struct function *function = called.as.at;
    const struct definition *definition = function->definition;
    struct frame frame = {.up = run->frame, .name = definition->name, .place = definition->place};
    value_t *const before = run->stack;
    value_t *slots = before;
    if ((size_t)(run->stack_limit - before) >= definition->slot_count) {
        run->stack += definition->slot_count;
    } else {
        slots = run__allocate(run, definition->slot_count * sizeof(value_t));
    }
    run->frame = &frame;
    bind_arguments(run, function, arguments, slots);
    value_t result = evaluate__function(run, function, slots, &frame);
    run->stack = before;
    return result;
}

static value_t call_host(struct starlark *run, const struct starlark_function *host, const struct arguments *arguments)
{
    const struct starlark_arguments given = {
        .values = arguments->values, .count = arguments->count, .named = arguments->named, .names = arguments->names};
    value_t result = make_none();
    bool done = host->call(run, &given, &result);
    if (run->error.status != STARLARK_OK) {
        longjmp(*run->out, 1); /* after a limit or starlark_fail() */
    }
    if (!done) {
        run__fail(run, "failed");
    }
    return result;
}

value_t builtin__call(struct starlark *run, const struct builtin *builtin, value_t self,
                      const struct arguments *arguments)
{
    struct frame frame = {.up = run->frame, .name = builtin->name, .builtin = true};
    run__nest(run);
    run->frame = &frame;
    value_t result =
        builtin->host != NULL ? call_host(run, builtin->host, arguments) : builtin->call(run, self, arguments);
    run->frame = frame.up;
    return result;
}

const struct method_table *method__table(value_t of)
{
    switch ((enum kind)of.kind) {
    case KIND_STRING:
        return &string_methods;
    case KIND_BYTES:
        return &bytes_methods;
    case KIND_LIST:
        return &list_methods;
    case KIND_DICT:
        return &dict_methods;
    case KIND_SET:
        return &set_methods;
    default:
        return NULL;
    }
}

const struct method *method__find(const struct method_table *table, const char *name, size_t len)
{
    for (size_t i = 0; i < table->count; i++) {
        if (strlen(table->methods[i].name) == len && memcmp(table->methods[i].name, name, len) == 0) {
            return &table->methods[i];
        }
    }
    return NULL;
}

bool value__field(struct starlark *run, value_t of, const struct text *name, value_t *out)
{
    if (of.kind == KIND_OBJECT) {
        const struct object *object = of.as.at;
        for (size_t i = 0; i < object->len; i++) {
            if (text__equal(object->fields[i].name, name)) {
                *out = object->fields[i].value;
                return true;
            }
        }
        return false;
    }
    const struct method_table *table = method__table(of);
    const struct method *method = table != NULL ? method__find(table, name->at, name->len) : NULL;
    if (method == NULL) {
        return false;
    }
    struct builtin *builtin = run__allocate(run, sizeof(*builtin));
    *builtin = (struct builtin){.name = method->name, .call = method->call, .self = of};
    *out = make(KIND_BUILTIN, builtin);
    return true;
}

/* Returns the edit distance between two short strings. */
static unsigned edit_distance(const char *a, size_t a_len, const char *b, size_t b_len)
{
    unsigned row[33];
    for (size_t j = 0; j <= b_len; j++) {
        row[j] = (unsigned)j;
    }
    for (size_t i = 1; i <= a_len; i++) {
        unsigned corner = row[0];
        row[0] = (unsigned)i;
        for (size_t j = 1; j <= b_len; j++) {
            unsigned replaced = corner + (a[i - 1] != b[j - 1]);
            corner = row[j];
            unsigned least = row[j] < row[j - 1] ? row[j] + 1 : row[j - 1] + 1;
            row[j] = replaced < least ? replaced : least;
        }
    }
    return row[b_len];
}

void value__no_field(struct starlark *run, value_t of, const struct text *name)
{
    if (of.kind == KIND_OBJECT) {
        run__fail(run, "Invalid field \"%.*s\"", (int)name->len, name->at);
    }
    const struct method_table *table = method__table(of);
    const char *near = NULL;
    unsigned least = (unsigned)(name->len + 1) / 3 + 1;
    for (size_t i = 0; table != NULL && name->len <= 32 && i < table->count; i++) {
        const char *method = table->methods[i].name;
        unsigned far = edit_distance(name->at, name->len, method, strlen(method));
        if (far < least) {
            least = far;
            near = method;
        }
    }
    run__fail(run, "%s has no .%.*s field or method%s%s%s", value__type(of), (int)name->len, name->at,
              near != NULL ? " (did you mean ." : "", near != NULL ? near : "", near != NULL ? "?)" : "");
}
