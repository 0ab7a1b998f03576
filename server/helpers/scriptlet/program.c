/* See program.h. */
#include "program.h"
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

size_t text_cut(const char *text, size_t len, size_t max)
{
    if (len <= max) {
        return len;
    }
    while (max > 0 && ((unsigned char)text[max] & 0xc0) == 0x80) {
        max--;
    }
    return max;
}

static struct program *program_of(const struct starlark *run)
{
    return starlark_payload(run);
}

static bool may_call(struct starlark *run)
{
    return program_of(run)->placing || starlark_fail(run, "can be called only while an instance is being placed");
}

/* Refuses null bytes. Arguments are sent as C strings, and no valid name contains one. */
static bool check_no_null_bytes(struct starlark *run, const struct starlark_value *values, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const char *text = NULL;
        size_t size = 0;
        if (starlark_get_string(values[i], &text, &size) && memchr(text, 0, size) != NULL) {
            return starlark_fail(run, "an argument contains a null byte");
        }
    }
    return true;
}

static bool call_function(enum scriptlet_function function, struct starlark *run,
                          const struct starlark_arguments *arguments, struct starlark_value *result)
{
    struct starlark_value values[FUNCTION_PARAMETERS_MAX] = {starlark_none(), starlark_none(), starlark_none()};
    struct starlark_parameter parameters[FUNCTION_PARAMETERS_MAX];
    const struct scriptlet_parameter *known = scriptlet_functions[function].parameters;
    size_t count = 0;
    for (; known[count].name != NULL; count++) {
        parameters[count] = (struct starlark_parameter){known[count].name, known[count].type, known[count].optional};
    }
    return may_call(run) && starlark_unpack(run, arguments, parameters, count, values) &&
           check_no_null_bytes(run, values, count) && program_of(run)->host->call(function, run, values, result);
}

/* The interpreter does not tell a host function its own name, so each needs a wrapper. */
#define FUNCTION(name, function)                                                                                       \
    static bool name(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result)  \
    {                                                                                                                  \
        return call_function(function, run, arguments, result);                                                        \
    }
FUNCTION(set_target, SET_TARGET)
FUNCTION(set_cluster_member_target, SET_CLUSTER_MEMBER_TARGET)
FUNCTION(get_cluster_member_resources, GET_CLUSTER_MEMBER_RESOURCES)
FUNCTION(get_cluster_member_state, GET_CLUSTER_MEMBER_STATE)
FUNCTION(get_instance_resources, GET_INSTANCE_RESOURCES)
FUNCTION(get_instances, GET_INSTANCES)
FUNCTION(get_instances_count, GET_INSTANCES_COUNT)
FUNCTION(get_cluster_members, GET_CLUSTER_MEMBERS)
FUNCTION(get_project, GET_PROJECT)

/* Concatenates the arguments: strings as they are, and other values as repr() writes them. */
static bool log_line(enum scriptlet_level level, struct starlark *run, const struct starlark_arguments *arguments)
{
    char line[LINE_BYTES_MAX];
    size_t len = 0;
    if (!may_call(run)) {
        return false;
    }
    for (size_t i = 0; i < arguments->count; i++) {
        const char *text = NULL;
        size_t size = 0;
        if (!starlark_get_string(starlark_str(run, arguments->values[i]), &text, &size)) {
            return false; /* a limit was reached */
        }
        const size_t part = text_cut(text, size, sizeof(line) - len);
        memcpy(line + len, text, part);
        len += part;
        if (part < size) {
            break;
        }
    }
    program_of(run)->host->line(level, line, len);
    return true;
}

static bool log_info(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result)
{
    return log_line(LEVEL_INFO, run, arguments);
}

static bool log_warn(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result)
{
    return log_line(LEVEL_WARN, run, arguments);
}

static bool log_error(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result)
{
    return log_line(LEVEL_ERROR, run, arguments);
}

static const struct starlark_function functions[] = {
    {"log_info", log_info},
    {"log_warn", log_warn},
    {"log_error", log_error},
    {"set_target", set_target},
    {"set_cluster_member_target", set_cluster_member_target},
    {"get_cluster_member_resources", get_cluster_member_resources},
    {"get_cluster_member_state", get_cluster_member_state},
    {"get_instance_resources", get_instance_resources},
    {"get_instances", get_instances},
    {"get_instances_count", get_instances_count},
    {"get_cluster_members", get_cluster_members},
    {"get_project", get_project},
};

static void print_line(void *payload, const char *line, size_t len)
{
    const struct program *program = payload;
    program->host->line(LEVEL_DEBUG, line, text_cut(line, len, LINE_BYTES_MAX));
}

/* Sets an error that has no position. */
static bool refuse_program(struct program *program, const char *text)
{
    program->error.status = STARLARK_REFUSED;
    program->error.line = 0;
    snprintf(program->error.text, sizeof(program->error.text), "%s", text);
    return false;
}

static bool check_parameters(struct program *program)
{
    char text[512], found[256] = "";
    size_t count = 0, known = 0, len = 0;
    const char *name;
    for (; (name = starlark_parameter_name(program->entry, count)) != NULL; count++) {
        for (size_t i = 0; i < ENTRY_PARAMETERS; i++) {
            known += strcmp(name, scriptlet_entry_parameters[i]) == 0;
        }
        if (len < sizeof(found)) {
            len += (size_t)snprintf(found + len, sizeof(found) - len, "%s%s", count > 0 ? ", " : "", name);
        }
    }
    if (count == ENTRY_PARAMETERS && known == ENTRY_PARAMETERS) {
        return true;
    }
    snprintf(text, sizeof(text), "The function %s must have the parameters %s and %s, and has (%s)", SCRIPTLET_ENTRY,
             scriptlet_entry_parameters[0], scriptlet_entry_parameters[1], found);
    return refuse_program(program, text);
}

bool program_open(struct program *program, const struct program_host *host, const char *file, const char *text,
                  size_t len, unsigned time_ms)
{
    const struct starlark_host starlark_host = {
        .limits = {.time_ms = time_ms}, .payload = program, .print = print_line};
    *program = (struct program){.host = host};
    if (starlark_compile(&program->compiled, file, text, len, functions, countof(functions), &program->error) !=
            STARLARK_OK ||
        starlark_open(&program->run, program->compiled, &starlark_host, &program->error) != STARLARK_OK) {
        return false;
    }
    if (!starlark_global(program->run, SCRIPTLET_ENTRY, &program->entry)) {
        return refuse_program(program, "The function " SCRIPTLET_ENTRY "(request, candidate_members) is missing");
    }
    if (strcmp(starlark_type(program->entry), "function") != 0) {
        char why[128];
        snprintf(why, sizeof(why), "%s must be a function, and is of type %.32s", SCRIPTLET_ENTRY,
                 starlark_type(program->entry));
        return refuse_program(program, why);
    }
    return check_parameters(program);
}

void program_close(struct program *program)
{
    starlark_close(program->run);
    starlark_program_free(program->compiled);
}

enum scriptlet_end program_place(struct program *program, const struct starlark_value *arguments)
{
    struct starlark_value result;
    program->placing = true;
    enum starlark_status status = starlark_call(program->run, program->entry, arguments, 0, scriptlet_entry_parameters,
                                                ENTRY_PARAMETERS, &result, &program->error);
    if (status != STARLARK_OK) {
        return END_FAILED;
    }
    if (strcmp(starlark_type(result), "NoneType") == 0) {
        return END_DONE;
    }
    const char *text = "";
    size_t len = 0;
    if (!starlark_get_string(starlark_repr(program->run, result), &text, &len)) {
        refuse_program(program, "out of memory");
        return END_FAILED;
    }
    snprintf(program->error.text, sizeof(program->error.text), "%.*s",
             (int)text_cut(text, len, sizeof(program->error.text) - 1), text);
    return END_RETURNED;
}
