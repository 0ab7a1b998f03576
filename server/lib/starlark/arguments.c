/* Checks the arguments of built-in functions. run__fail() puts the function's name before each error. */
#include "core.h"

void arguments__count(struct starlark *run, const struct arguments *arguments, size_t min, size_t max)
{
    if (arguments->named > 0) {
        run__fail(run, "unexpected keyword arguments");
    }
    if (arguments->count >= min && arguments->count <= max) {
        return;
    }
    run__fail(run, "got %zu arguments, want %s%zu", arguments->count,
              min == max               ? ""
              : arguments->count < min ? "at least "
                                       : "at most ",
              arguments->count < min ? min : max);
}

void arguments__options(struct starlark *run, const struct arguments *arguments, const char *const *names, size_t count,
                        value_t *out)
{
    for (size_t i = 0; i < arguments->named; i++) {
        const struct text *name = arguments->names[i];
        size_t at = 0;
        while (at < count && (strlen(names[at]) != name->len || memcmp(names[at], name->at, name->len) != 0)) {
            at++;
        }
        if (at == count) {
            run__fail(run, "unexpected keyword argument \"%.*s\"", (int)name->len, name->at);
        }
        out[at] = arguments->values[arguments->count + i];
    }
}

[[noreturn]] static void wrong_type(struct starlark *run, const struct arguments *arguments, size_t index,
                                    const char *want)
{
    run__fail(run, "for parameter %zu: got %s, want %s", index + 1, value__type(arguments->values[index]), want);
}

struct text *arguments__string(struct starlark *run, const struct arguments *arguments, size_t index)
{
    if (arguments->values[index].kind != KIND_STRING) {
        wrong_type(run, arguments, index, "string");
    }
    return as_text(arguments->values[index]);
}

int64_t arguments__int(struct starlark *run, const struct arguments *arguments, size_t index, int64_t otherwise)
{
    if (index >= arguments->count) {
        return otherwise;
    }
    if (!value__is_integer(arguments->values[index])) {
        wrong_type(run, arguments, index, "int");
    }
    char where[] = "for parameter 1";
    where[sizeof(where) - 2] = (char)('1' + index);
    return value__int64(run, arguments->values[index], where);
}

void arguments__iterable(struct starlark *run, const struct arguments *arguments, size_t index,
                         struct iterator *iterator)
{
    if (!iterator__open(arguments->values[index], iterator)) {
        wrong_type(run, arguments, index, "iterable");
    }
}
