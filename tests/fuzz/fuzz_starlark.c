/* Arbitrary programs: they end within their limits, give the same result twice, and every error has a reason. */
#include "fuzz.h"
#include "server/lib/starlark/starlark.h"

static const struct starlark_host host = {
    .limits = {.steps = 100000, .memory_bytes = 16 << 20, .stack_bytes = 256 << 10, .time_ms = 10000}};

static void must_explain(const struct starlark_error *error)
{
    must(error->text[0] != '\0' && error->traceback[0] != '\0');
    must(error->status != STARLARK_REFUSED || (error->line > 0 && error->column > 0));
}

/* Runs a text and returns how it ended. If it defined x, also gets repr(x). */
static struct starlark_error run(const char *text, size_t len, char **repr, size_t *repr_len)
{
    struct starlark_program *program;
    struct starlark *evaluation;
    struct starlark_error error;
    struct starlark_value x;
    const char *at;
    *repr = NULL;
    *repr_len = 0;
    if (starlark_compile(&program, "fuzz", text, len, NULL, 0, &error) == STARLARK_OK) {
        starlark_open(&evaluation, program, &host, &error);
        if (evaluation != NULL && starlark_global(evaluation, "x", &x) &&
            starlark_get_string(starlark_repr(evaluation, x), &at, repr_len)) {
            *repr = xmalloc(*repr_len + 1);
            memcpy(*repr, at, *repr_len);
        }
        starlark_close(evaluation);
    }
    if (error.status != STARLARK_OK) {
        must_explain(&error);
    }
    starlark_program_free(program);
    return error;
}

/* The output of repr() evaluates to the same value, if it is a valid program (that of a function is not). */
static void read_back(const char *repr, size_t repr_len)
{
    char *text = xmalloc(repr_len + 4), *again;
    size_t again_len;
    memcpy(text, "x = ", 4);
    memcpy(text + 4, repr, repr_len);
    run(text, repr_len + 4, &again, &again_len);
    must(again == NULL || (again_len == repr_len && memcmp(again, repr, repr_len) == 0));
    free(again);
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *repr, *same;
    size_t repr_len, same_len;
    const struct starlark_error error = run((const char *)data, len, &repr, &repr_len);
    const struct starlark_error other = run((const char *)data, len, &same, &same_len);
    if (error.status != STARLARK_TIMEOUT && other.status != STARLARK_TIMEOUT) {
        must(error.status == other.status && strcmp(error.traceback, other.traceback) == 0);
        must(repr_len == same_len);
    }
    if (repr != NULL) {
        read_back(repr, repr_len);
    }
    free(repr);
    free(same);
    return 0;
}
