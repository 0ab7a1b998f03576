/* Hostile programs end within their limits, with the limit's own error. */
#include "run.h"
#include <stdcountof.h>
#include <time.h>

static double now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec * 1000 + (double)now.tv_nsec / 1e6;
}

/* How many times slower than usual this machine is, if it is emulated. */
static unsigned slowdown(void)
{
    const char *factor = getenv("COVEY_TEST_PATIENCE");
    return factor != NULL && atoi(factor) > 0 ? (unsigned)atoi(factor) : 1;
}

/* With the default limits of 10 million steps and 64 MiB. The default 5 s are too short under sanitizers. */
static void expect_limit(const char *text, enum starlark_status wanted)
{
    struct starlark_error error;
    const unsigned time_ms = 20000 * slowdown();
    struct starlark_host host = {.limits = {.time_ms = time_ms}};
    double begin = now_ms();
    enum starlark_status status = run_text(text, strlen(text), &host, &error);
    if (status != wanted || now_ms() - begin > time_ms) {
        fail_msg("%.200s: status %d after %.0f ms: %.200s", text, status, now_ms() - begin, error.text);
    }
}

/* Returns `open` repeated `times` times, then `middle`, then `close` as often. */
static char *nested(const char *open, const char *middle, const char *close, size_t times)
{
    size_t open_len = strlen(open), close_len = strlen(close), len = 0;
    char *text = malloc(times * (open_len + close_len) + strlen(middle) + 1);
    for (size_t i = 0; i < times; i++, len += open_len) {
        memcpy(text + len, open, open_len);
    }
    memcpy(text + len, middle, strlen(middle));
    len += strlen(middle);
    for (size_t i = 0; i < times; i++, len += close_len) {
        memcpy(text + len, close, close_len);
    }
    text[len] = '\0';
    return text;
}

static void endless(void **state)
{
    expect_limit("def f():\n  for x in range(1 << 60): pass\nf()", STARLARK_TOO_MANY_STEPS);
    expect_limit("def f():\n  for x in range(1 << 60):\n    for y in range(1 << 60): pass\nf()",
                 STARLARK_TOO_MANY_STEPS);
    expect_limit("x = all([y for y in range(1 << 60) if not y])", STARLARK_TOO_MANY_STEPS);
    expect_limit("x = max(range(1 << 60))", STARLARK_TOO_MANY_STEPS);
    expect_limit("x = any(range(0, 1, 1 << 62)) or all(range(1, 1 << 60))", STARLARK_TOO_MANY_STEPS);
}

static void allocating(void **state)
{
    expect_limit("x = [1] * 100000000", STARLARK_OUT_OF_MEMORY);
    expect_limit("x = 'a' * (1 << 30) * 5", STARLARK_OUT_OF_MEMORY);
    expect_limit("x = (1,) * (1 << 30)", STARLARK_OUT_OF_MEMORY);
    expect_limit("x = list(range(1 << 60))", STARLARK_OUT_OF_MEMORY);
    expect_limit("def f():\n  x = [1]\n  for i in range(100): x += x\nf()", STARLARK_OUT_OF_MEMORY);
    expect_limit("def f():\n  x = 'a'\n  for i in range(100): x += x\nf()", STARLARK_OUT_OF_MEMORY);
    expect_limit("def f():\n  x = 'a'\n  for i in range(100): x = '{0}{0}'.format(x)\nf()", STARLARK_OUT_OF_MEMORY);
    expect_limit("def f():\n  x = 'a'\n  for i in range(100): x = '%s%s' % (x, x)\nf()", STARLARK_OUT_OF_MEMORY);
    expect_limit("def f():\n  x = ()\n  for i in range(100): x = (x, x)\n  return str(x)\nf()", STARLARK_OUT_OF_MEMORY);
}

static void huge_numbers(void **state)
{
    /* Squaring: each round takes four times as long as the one before. */
    expect_limit("def f():\n  x = 3\n  for i in range(100): x *= x\nf()", STARLARK_TOO_MANY_STEPS);
    expect_limit("x = str(int('7' * 3000000))", STARLARK_TOO_MANY_STEPS);
    expect_limit("def f():\n  x = int('f' * 4000000, 16)\n  return x % int('d' * 2000000, 16)\nf()",
                 STARLARK_TOO_MANY_STEPS);
}

static void deep(void **state)
{
    static const char *const pairs[][3] = {
        {"(", "1", ")"},   {"[", "", "]"},    {"{1:", "1", "}"},      {"-", "x", ""},
        {"not ", "1", ""}, {"f(", "", ")"},   {"lambda: ", "1", ""},  {"1 if 1 else ", "1", ""},
        {"", "1", "+1"},   {"", "''", "[0]"}, {"", "''", ".upper()"}, {"[x for x in ", "[]", "]"}};
    for (size_t i = 0; i < countof(pairs); i++) {
        /* The compiler's time limit is fixed, so a slow machine gets a shorter text. */
        char *text = nested(pairs[i][0], pairs[i][1], pairs[i][2], slowdown() > 1 ? 20000 : 100000);
        expect_limit(text, STARLARK_TOO_DEEP);
        free(text);
    }
    /* Values that were nested in a loop. */
    expect_limit("def f():\n  x = []\n  for i in range(100000): x = [x]\n  return str(x)\nf()", STARLARK_TOO_DEEP);
    expect_limit("def f():\n  x = ()\n  for i in range(100000): x = (x,)\n  return {x: 1}\nf()", STARLARK_TOO_DEEP);
    expect_limit("def f():\n  x = []\n  for i in range(100000): x = [x]\n  return x\ny = f()", STARLARK_TOO_DEEP);
}

/* Nested values that share their parts need little memory, but take exponential time to traverse. */
static void shared_parts(void **state)
{
    expect_limit("def f():\n  x = ()\n  for i in range(60): x = (x, x)\n  return hash(str({x: 1}))\nf()",
                 STARLARK_TOO_MANY_STEPS);
    expect_limit("def f():\n  x = ()\n  for i in range(60): x = (x, x)\n  return x\ny = f()", STARLARK_TOO_MANY_STEPS);
}

static void own_limits(void **state)
{
    struct starlark_error error;
    const char *text = "def f():\n  for x in range(1 << 60): pass\nf()";
    struct starlark_host host = {.limits = {.steps = UINT64_MAX / 2, .time_ms = 50}};
    double begin = now_ms();
    assert_int_equal(run_text(text, strlen(text), &host, &error), STARLARK_TIMEOUT);
    assert_string_equal(error.text, "timeout");
    assert_int_equal(error.line, 2);
    assert_true(now_ms() - begin > 48); /* the clock of the library counts whole milliseconds */
    host.limits = (struct starlark_limits){.steps = 1000};
    assert_int_equal(run_text(text, strlen(text), &host, &error), STARLARK_TOO_MANY_STEPS);
    assert_string_equal(error.text, "too many steps");
    text = "x = list(range(100000))";
    host.limits = (struct starlark_limits){.memory_bytes = 1 << 20};
    assert_int_equal(run_text(text, strlen(text), &host, &error), STARLARK_OUT_OF_MEMORY);
    assert_string_equal(error.text, "out of memory");
    host.limits = (struct starlark_limits){.memory_bytes = 8 << 20};
    assert_int_equal(run_text(text, strlen(text), &host, &error), STARLARK_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(endless), cmocka_unit_test(allocating),   cmocka_unit_test(huge_numbers),
        cmocka_unit_test(deep),    cmocka_unit_test(shared_parts), cmocka_unit_test(own_limits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
