/* Starts the temporary copy of a rehearsal, and decides whether it works. */
#include "rehearse_run.h"

#include "server/cluster/agents.h"
#include "server/core/operations/warn.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/keys/key_table.h"
#include <inttypes.h>
#include <string.h>

enum {
    STABLE_MS = 5000,       /* without any other check, the copy must run this long */
    RETRY_SHARE = 10,       /* the pause before a command is repeated is this part of the time so far */
    COMMAND_MS_MIN = 10000, /* a command that begins just before the time limit may still take this long */
    OUTPUT_BYTES_MAX = 300, /* of the end of a log, in a message */
};

struct check {
    struct rehearsal_run *run;
    struct instance *copy;
    Covey__Internal__V1__InstanceSpec *spec;
    const char *command; /* NULL: none is given */
    bool only_runs;      /* the command is "none" */
    int64_t timeout_s, started_ms, until_ms;
    int64_t retry_ms;                  /* when the command may run again */
    struct error reason;               /* why the check has not passed so far */
    char output[OUTPUT_BYTES_MAX + 1]; /* the end of the last check's output */
};

/* ---- the settings ---- */

static int read_check(struct sql *sql, void *ud, struct error *err)
{
    struct check *check = ud;
    const Covey__V1__RehearseBackupRequest *request = check->run->request;
    struct arena *arena = op_arena(check->run->op);
    struct instance *original = NULL;
    if (instance_load(sql, check->run->project, request->instance, arena, &check->copy, err) != STATUS_OK ||
        instance_agent_spec(sql, check->copy, arena, &check->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance_load(sql, check->run->source_project, request->instance, arena, &original, ERROR_IGNORED) !=
        STATUS_OK) {
        original = check->copy; /* the backup has these keys too */
    }
    const struct settings *config = &original->expanded.config;
    const char *command =
        !str_empty(request->command) ? request->command : settings_get(config, "backups.rehearsal.command");
    check->only_runs = str_eq(command, "none");
    check->command = check->only_runs ? NULL : command;
    check->timeout_s = request->timeout > 0 ? request->timeout
                                            : key_integer(&instance_keys, "backups.rehearsal.timeout",
                                                          settings_get(config, "backups.rehearsal.timeout"));
    return STATUS_OK;
}

/* The last defence before the copy runs: isolating it again must change nothing. */
static int verify_isolation(const struct instance *copy, struct arena *arena, struct error *err)
{
    const struct spec safe = backup_rehearsal_isolate(&copy->expanded, arena);
    const struct settings others = settings_changed(&safe.config, &copy->expanded.config, arena);
    for (size_t i = 0; i < others.count; i++) {
        if (!str_prefix(others.items[i].key, "volatile.")) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The copy is not isolated: it has the key %s",
                             others.items[i].key);
        }
    }
    if (!devices_same(&safe.devices, &copy->expanded.devices)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The copy is not isolated: it has a device of the host");
    }
    return STATUS_OK;
}

/* ---- output ---- */

/* Returns the end of a log file as one line of ASCII, or "" if it cannot be read. */
static const char *end_of_log(const struct check *check, const char *file, struct arena *arena)
{
    Covey__Internal__V1__LogRequest request = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
    Covey__Internal__V1__ReadLogResponse *log = NULL;
    const struct agent_route route = to_agent(check->copy->member, arena, 0);
    request.spec = check->spec;
    request.file = (char *)file;
    if (agent_read_log(route, &request, &log, ERROR_IGNORED) != STATUS_OK) {
        return "";
    }
    request.offset = log->size - OUTPUT_BYTES_MAX;
    if (request.offset > 0 && agent_read_log(route, &request, &log, ERROR_IGNORED) != STATUS_OK) {
        return "";
    }
    char *line = arena_alloc(arena, OUTPUT_BYTES_MAX + 1);
    size_t len = 0;
    for (size_t i = 0; i < log->data.len && i < OUTPUT_BYTES_MAX; i++) {
        const uint8_t c = log->data.data[i];
        if (c > ' ' || (len > 0 && line[len - 1] != ' ')) {
            line[len++] = (char)(c <= ' ' ? ' ' : c <= '~' ? c : '?');
        }
    }
    if (len > 0 && line[len - 1] == ' ') {
        line[len - 1] = '\0';
    }
    return line;
}

static void keep_output(struct check *check, const char *output)
{
    snprintf(check->output, sizeof check->output, "%s", output);
}

/* The copy is about to be deleted with its logs. Viewers may read the errors of operations, but neither consoles nor
 * the output of commands, so those go to the log and to a warning, which viewers do not receive. */
static void report_output(const struct check *check)
{
    struct arena arena;
    arena_init(&arena);
    struct buf text = {0};
    buf_json_string(&text, end_of_log(check, "console.log", &arena));
    buf_puts(&text, " output=");
    buf_json_string(&text, check->output);
    if (check->output[0] != '\0') {
        op_warn(check->run->op, "The output of the check ends with: %s", check->output);
    }
    log_warn("backup.rehearsal", "instance=%s project=%s console=%s", check->copy->name, check->run->source_project,
             text.data);
    buf_free(&text);
    arena_clear(&arena);
}

/* ---- the command ---- */

static int start_command(const struct check *check, Covey__V1__Operation **out, struct arena *arena, struct error *err)
{
    Covey__V1__ExecInstanceRequest request = COVEY__V1__EXEC_INSTANCE_REQUEST__INIT;
    json_t *words = NULL;
    if (command_split(check->command, &words, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.command = arena_alloc(arena, (json_array_size(words) + 1) * sizeof *request.command);
    for (; request.n_command < json_array_size(words); request.n_command++) {
        request.command[request.n_command] =
            arena_strdup(arena, json_string_value(json_array_get(words, request.n_command)));
    }
    json_decref(words);
    request.project = (char *)check->copy->project;
    request.name = (char *)check->copy->name;
    request.record_output = true;
    return rehearse__call("covey.v1.Instances", "ExecInstance", &request.base, out, arena, err);
}

static int read_exit_status(struct check *check, const Covey__V1__Operation *ended, struct arena *arena,
                            struct error *err)
{
    json_t *metadata = rehearse__metadata(ended);
    const json_t *value = json_object_get(metadata, "return");
    const int exit_status = json_is_number(value) ? (int)json_number_value(value) : -1;
    json_decref(metadata);
    if (rehearse__outcome(ended, err) != STATUS_OK) {
        return error_prefix(err, "The command has failed");
    }
    if (exit_status == 0) {
        return STATUS_OK;
    }
    const char *output = end_of_log(check, arena_printf(arena, "exec_%s.stderr", ended->id), arena);
    if (*output == '\0') {
        output = end_of_log(check, arena_printf(arena, "exec_%s.stdout", ended->id), arena);
    }
    keep_output(check, output);
    return error_set(err, STATUS_FAILED_PRECONDITION, "The command has exited with status %d", exit_status);
}

/* A failure of the command only sets check->reason, because a service needs time to start. */
static int try_command(struct check *check, bool *passed, struct arena *arena, struct error *err)
{
    Covey__V1__Operation *operation = NULL;
    if (start_command(check, &operation, arena, &check->reason) != STATUS_OK) {
        error_prefix(&check->reason, "The command cannot be run");
    } else {
        const int64_t least_ms = time_mono_ms() + COMMAND_MS_MIN;
        const int status =
            rehearse__await(check->run, &operation, check->until_ms > least_ms ? check->until_ms : least_ms, err);
        if (status == STATUS_DEADLINE_EXCEEDED) {
            *err = (struct error)ERROR_INIT;
            error_set(&check->reason, status, "The command has not ended");
            return STATUS_OK;
        }
        if (status != STATUS_OK) {
            return status;
        }
        *passed = read_exit_status(check, operation, arena, &check->reason) == STATUS_OK;
    }
    check->retry_ms = time_mono_ms() + (time_mono_ms() - check->started_ms) / RETRY_SHARE;
    return STATUS_OK;
}

/* ---- the decision ---- */

/* Sets *passed to a sentence once the check has passed. Fails if it can no longer pass. */
static int examine(struct check *check, const char **passed, struct arena *arena, struct error *err)
{
    Covey__V1__GetInstanceStateRequest request = COVEY__V1__GET_INSTANCE_STATE_REQUEST__INIT;
    Covey__V1__InstanceState *state = NULL;
    request.project = (char *)check->copy->project;
    request.name = (char *)check->copy->name;
    if (rehearse__call("covey.v1.Instances", "GetInstanceState", &request.base, &state, arena, &check->reason) !=
        STATUS_OK) {
        return STATUS_OK; /* its member may be restarting */
    }
    if (state->status_code == CODE_STOPPED) {
        return state->_exit_status_case != 0
                   ? error_set(err, STATUS_FAILED_PRECONDITION, "The application has exited with status %" PRId64,
                               state->exit_status)
                   : error_set(err, STATUS_FAILED_PRECONDITION, "The instance has stopped");
    }
    const bool is_machine = check->copy->type == INSTANCE_TYPE_MACHINE;
    if (check->command == NULL && !str_empty(state->health_detail)) {
        keep_output(check, state->health_detail);
    }
    bool succeeded = false;
    if (!code_alive(state->status_code) || state->status_code == CODE_FROZEN) {
        error_set(&check->reason, STATUS_UNAVAILABLE, "The instance is in the state %s", state->status);
    } else if (is_machine && !check->only_runs && state->processes <= 0) {
        error_set(&check->reason, STATUS_UNAVAILABLE,
                  "The guest agent does not answer; for a machine without one, use the command \"none\"");
    } else if (check->command != NULL) {
        if (time_mono_ms() >= check->retry_ms && try_command(check, &succeeded, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        *passed = succeeded ? "The command has succeeded" : NULL;
    } else if (!check->only_runs && str_eq(state->health, "unhealthy")) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The application is unhealthy");
    } else if (!check->only_runs && !str_empty(state->health)) {
        error_set(&check->reason, STATUS_UNAVAILABLE, "The application is not healthy yet");
        *passed = str_eq(state->health, "healthy") ? "The health check has passed" : NULL;
    } else if (is_machine && !check->only_runs) {
        *passed = "The guest agent has answered";
    } else if (time_mono_ms() - check->started_ms >= STABLE_MS || time_mono_ms() >= check->until_ms) {
        *passed = "The instance has kept running";
    }
    return STATUS_OK;
}

static int wait_for_check(struct check *check, struct error *err)
{
    for (;;) {
        struct arena arena;
        const char *passed = NULL;
        const bool is_last = time_mono_ms() >= check->until_ms;
        arena_init(&arena);
        const int status = examine(check, &passed, &arena, err);
        arena_clear(&arena);
        if (status != STATUS_OK) {
            return status;
        }
        if (passed != NULL) {
            op_set_metadata(check->run->op, "check", json_string(passed));
            return STATUS_OK;
        }
        if (is_last) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The check has not passed within %" PRId64 " s: %s",
                             check->timeout_s, check->reason.text);
        }
        if (rehearse__pause(check->run, REHEARSAL_POLL_MS, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (time_mono_ms() >= check->until_ms) {
            check->retry_ms = INT64_MAX; /* the last look starts no command */
        }
    }
}

static int start_copy(const struct check *check, struct error *err)
{
    Covey__V1__UpdateInstanceStateRequest request = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    Covey__V1__Operation *operation = NULL;
    request.project = (char *)check->copy->project;
    request.name = (char *)check->copy->name;
    request.action = "start";
    if (rehearse__call("covey.v1.Instances", "UpdateInstanceState", &request.base, &operation, op_arena(check->run->op),
                       err) != STATUS_OK ||
        rehearse__await(check->run, &operation, time_mono_ms() + INSTANCE_CREATE_MS, err) != STATUS_OK ||
        rehearse__outcome(operation, err) != STATUS_OK) {
        return error_prefix(err, "Failed to start the copy");
    }
    return STATUS_OK;
}

int rehearse__start_and_check(struct rehearsal_run *run, struct error *err)
{
    struct check check = {.run = run, .reason = ERROR_INIT};
    op_set_metadata(run->op, "stage", json_string("starting"));
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_check, &check, NULL, err) != STATUS_OK ||
        verify_isolation(check.copy, op_arena(run->op), err) != STATUS_OK || start_copy(&check, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("rehearsal started");
    op_set_metadata(run->op, "stage", json_string("checking"));
    check.started_ms = time_mono_ms();
    check.until_ms = check.started_ms + check.timeout_s * 1000;
    const int status = wait_for_check(&check, err);
    if (status == STATUS_FAILED_PRECONDITION) {
        report_output(&check);
    }
    return status;
}
