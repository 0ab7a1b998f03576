/* The host's interface: providing functions and values, calling, and reading results and errors. */
#include "run.h"

#include <stdcountof.h>

static struct starlark_error error;

struct world {
    char printed[256];
    char target[64];
};

static void print_line(void *payload, const char *line, size_t len)
{
    struct world *world = payload;
    size_t used = strlen(world->printed);
    snprintf(world->printed + used, sizeof(world->printed) - used, "%.*s\n", (int)len, line);
}

static bool set_target(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result)
{
    static const struct starlark_parameter parameters[] = {{"member_name", "string", false}, {"weight", "int", true}};
    struct starlark_value values[2] = {starlark_none(), starlark_int(7)};
    struct world *world = starlark_payload(run);
    const char *name;
    size_t len;
    int64_t weight;
    if (!starlark_unpack(run, arguments, parameters, 2, values)) {
        return false;
    }
    starlark_get_string(values[0], &name, &len);
    if (len == 1) {
        return starlark_fail(run, "Invalid member name: %.*s", (int)len, name);
    }
    assert_true(starlark_get_int(values[1], &weight));
    snprintf(world->target, sizeof(world->target), "%.*s %d", (int)len, name, (int)weight);
    *result = starlark_string(run, "done", 4);
    return true;
}

static const struct starlark_function functions[] = {{"set_target", set_target}};

static struct starlark_program *compile(const char *text)
{
    struct starlark_program *program;
    starlark_compile(&program, "instance_placement", text, strlen(text), functions, 1, &error);
    assert_string_equal(error.traceback, "");
    assert_non_null(program);
    return program;
}

static void expect_text(struct starlark_value value, const char *expected)
{
    const char *at;
    size_t len;
    assert_true(starlark_get_string(value, &at, &len));
    char *text = strndup(at, len);
    assert_string_equal(text, expected);
    free(text);
}

static struct starlark_value text_value(struct starlark *run, const char *text)
{
    return starlark_string(run, text, strlen(text));
}

static struct starlark_value make_member(struct starlark *run, const char *name, int64_t instances)
{
    struct starlark_value member = starlark_object(run, "ClusterMember"), config = starlark_dict(run);
    starlark_dict_set(run, config, text_value(run, "user.rack"), text_value(run, "r1"));
    starlark_object_set(run, member, "server_name", text_value(run, name));
    starlark_object_set(run, member, "instances", starlark_int(instances));
    starlark_object_set(run, member, "config", config);
    starlark_object_set(run, member, "base-image", starlark_none());
    return member;
}

static void a_placement(void **state)
{
    struct starlark_program *program =
        compile("def instance_placement(request, candidate_members):\n"
                "    best = min(candidate_members, key = lambda m: m.instances)\n"
                "    print(request.server_name, len(candidate_members), type(best), best)\n"
                "    candidate_members.append(1)\n"
                "    if set_target(best.server_name) != 'done' or getattr(best, 'base-image', 1) != None: fail('no')\n"
                "    return [best.config['user.rack'], dir(best), hasattr(best, 'x')]\n");
    struct world world = {0};
    const struct starlark_host host = {.payload = &world, .print = print_line};
    struct starlark *run;
    struct starlark_value function, result, values[2];
    assert_int_equal(starlark_open(&run, program, &host, &error), STARLARK_OK);
    assert_false(starlark_global(run, "other", &function));
    assert_true(starlark_global(run, "instance_placement", &function));
    assert_string_equal(starlark_parameter_name(function, 0), "request");
    assert_string_equal(starlark_parameter_name(function, 1), "candidate_members");
    assert_null(starlark_parameter_name(function, 2));

    values[0] = starlark_list(run);
    starlark_list_append(run, values[0], make_member(run, "n1", 5));
    starlark_list_append(run, values[0], make_member(run, "n2", 3));
    values[1] = make_member(run, "request", 0);
    const char *const names[] = {"candidate_members", "request"};
    starlark_call(run, function, values, 0, names, 2, &result, &error);
    assert_string_equal(error.traceback, "");
    assert_string_equal(world.target, "n2 7");
    assert_string_equal(world.printed,
                        "request 2 ClusterMember {\"server_name\": \"n2\", \"instances\": 3, \"config\": "
                        "{\"user.rack\": \"r1\"}, \"base-image\": None}\n");
    assert_int_equal(starlark_length(result), 3);
    expect_text(starlark_item(result, 0), "r1");
    expect_text(starlark_repr(run, starlark_item(result, 1)),
                "[\"base-image\", \"config\", \"instances\", \"server_name\"]");
    expect_text(starlark_str(run, starlark_unsigned(run, UINT64_MAX)), "18446744073709551615");
    assert_string_equal(starlark_type(starlark_item(result, 5)), "NoneType");
    starlark_close(run);
    starlark_program_free(program);
}

/* Calls the text's f(), which must fail. */
static void expect_failure(const char *text, const char *expected, unsigned line, unsigned column)
{
    struct starlark_program *program = compile(text);
    struct world world = {0};
    const struct starlark_host host = {.payload = &world};
    struct starlark *run;
    struct starlark_value function, result;
    assert_int_equal(starlark_open(&run, program, &host, &error), STARLARK_OK);
    assert_true(starlark_global(run, "f", &function));
    assert_int_equal(starlark_call(run, function, NULL, 0, NULL, 0, &result, &error), STARLARK_FAILED);
    assert_string_equal(error.text, expected);
    assert_int_equal(error.line, line);
    assert_int_equal(error.column, column);
    /* Later calls fail in the same way. */
    assert_int_equal(starlark_call(run, function, NULL, 0, NULL, 0, &result, &error), STARLARK_FAILED);
    assert_string_equal(error.text, expected);
    assert_string_equal(starlark_type(starlark_list(run)), "NoneType");
    starlark_close(run);
    starlark_program_free(program);
}

static void arguments_of_host_functions(void **state)
{
    expect_failure("def f(): set_target()", "set_target: missing argument for member_name", 1, 20);
    expect_failure("def f(): set_target(5)", "set_target: for parameter member_name: got int, want string", 1, 20);
    expect_failure("def f():\n  set_target('abc', 1, 2)", "set_target: got 3 arguments, want at most 2", 2, 13);
    expect_failure("def f(): set_target('abc', member_name = 'b')",
                   "set_target: got multiple values for keyword argument \"member_name\"", 1, 20);
    expect_failure("def f(): set_target('abc', x = 'b')", "set_target: unexpected keyword argument \"x\"", 1, 20);
    expect_failure("def f(): set_target('x')", "set_target: Invalid member name: x", 1, 20);
}

/* Nothing survives between evaluations, and globals are frozen once the top level has run. */
static void frozen_top_level(void **state)
{
    expect_failure("x = []\ndef f(): x.append(1)", "append: cannot append to frozen list", 2, 18);
    expect_failure("x = {'a': [{}]}\ndef f(): x['a'][0][1] = 2", "cannot insert into frozen hash table", 2, 19);
    expect_failure("def g():\n  n = [0]\n  def h(): n[0] += 1\n  return h\nf = g()",
                   "cannot assign to element of frozen list", 3, 13);
    expect_failure("def f(x = []): x.append(1)", "append: cannot append to frozen list", 1, 24);
}

static void traceback(void **state)
{
    const char *text = "def g(x):\n    return 1 // x\n\ndef f():\n    return sorted([0], key = g)\n";
    expect_failure(text, "floored division by zero", 2, 14);
    assert_string_equal(error.traceback, "Traceback (most recent call last):\n"
                                         "  instance_placement:5:18: in f\n"
                                         "  <builtin>: in sorted\n"
                                         "  instance_placement:2:14: in g\n"
                                         "Error: floored division by zero");
    expect_failure("def f(): fail('Invalid name', [1], sep = ': ')", "fail: Invalid name: [1]", 1, 14);
    assert_string_equal(error.traceback, "Traceback (most recent call last):\n"
                                         "  instance_placement:1:14: in f\n"
                                         "Error in fail: fail: Invalid name: [1]");
}

static void refused_text(void **state)
{
    struct starlark_program *program;
    assert_int_equal(starlark_compile(&program, "instance_placement", "é = 1 + foo", 12, NULL, 0, &error),
                     STARLARK_REFUSED);
    assert_null(program);
    assert_string_equal(error.text, "undefined: foo");
    assert_string_equal(error.traceback, "instance_placement:1:9: undefined: foo");
}

static void texts_as_editors_save_them(void **state)
{
    static const char *const accepted[] = {
        "def f():\n    return",
        "def f():\n    return # comment",
        "def f():\n    if f:\n        return  ",
        "def f():\n    pass;",
        "def f():\r\n    return\r\n",
        "def f():\r    # comment\r    return\rf()\r",
        "\ufeffdef f():\n    return '\u00a0'\n",
    };
    static const char *const refused[][2] = {
        {"def f():\n\u00a0\u00a0return\n", "test:2:1: unexpected input character U+00A0 (no-break space)"},
        {"x = \u201ca\u201d\n", "test:1:5: unexpected input character U+201C (typographic quotation mark)"},
        {"x = 1\ry = z\r", "test:2:5: undefined: z"},
    };
    struct starlark_program *program;
    for (size_t i = 0; i < countof(accepted); i++) {
        if (starlark_compile(&program, "test", accepted[i], strlen(accepted[i]), NULL, 0, &error) != STARLARK_OK) {
            fail_msg("text %zu: %s", i, error.traceback);
        }
        starlark_program_free(program);
    }
    for (size_t i = 0; i < countof(refused); i++) {
        assert_int_equal(starlark_compile(&program, "test", refused[i][0], strlen(refused[i][0]), NULL, 0, &error),
                         STARLARK_REFUSED);
        assert_string_equal(error.traceback, refused[i][1]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_placement),      cmocka_unit_test(arguments_of_host_functions),
        cmocka_unit_test(frozen_top_level), cmocka_unit_test(traceback),
        cmocka_unit_test(refused_text),     cmocka_unit_test(texts_as_editors_save_them),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
