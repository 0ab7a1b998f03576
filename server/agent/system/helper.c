/* See helper.h. */
#include "helper.h"

#include "helper_cancel.h"
#include "host_context.h"
#include "proto/core/program.h"
#include "proto/rpc/rpc.h"
#include "step.h"
#include "tools.h"
#include <errno.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int host__find_helpers(struct host *host, struct error *err)
{
    const char *given = host->config.helper_path;
    if (given != NULL && access(given, X_OK) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance helper %s cannot be run: %s", given,
                         strerror(errno));
    }
    host->helper = given != NULL ? xstrdup(given) : program_find("covey-instance", err);
    if (host->helper == NULL) {
        return (int)err->code;
    }
    host->config.helper_path = host->helper;
    host->archive_helper = program_find("covey-archive", err);
    return host->archive_helper != NULL ? STATUS_OK : (int)err->code;
}

const char *host_helper_path(const struct host *host)
{
    return host->helper;
}

/* Describes why a helper gave no response. */
static int describe_failure(const char *name, const char *const argv[], const struct process_result *result,
                            struct error *err)
{
    int signo = result->exit_code - 128;
    const char *command = argv[1];
    char cause[PROGRAM_CAUSE_BYTES];
    if (signo <= 0)
        return error_set(err, STATUS_INTERNAL, "%s %s failed (exit code %d): %s", name, command, result->exit_code,
                         program_cause(result->err.data, cause));
    return error_set(err, STATUS_INTERNAL, "%s %s was killed by signal %d%s", name, command, signo,
                     signo == SIGKILL ? ", as happens when the host's memory runs out" : "");
}

int host__answer_status(const json_t *answer, struct error *err)
{
    const char *text = json_string_value(json_object_get(answer, "error"));
    const json_int_t code = json_integer_value(json_object_get(answer, "code"));
    if (text == NULL) {
        return STATUS_OK;
    }
    return error_set(err, code > 0 && code <= STATUS_UNAUTHENTICATED ? (enum status)code : STATUS_INTERNAL, "%s", text);
}

/* Parses a helper's response, and returns the error that it contains. */
static int parse_response(const char *name, const char *const argv[], const struct process_result *result, json_t **out,
                          struct error *err)
{
    json_error_t why;
    json_t *answer = json_loadb(result->out.data, result->out.len, 0, &why);
    if (!json_is_object(answer)) {
        json_decref(answer);
        return describe_failure(name, argv, result, err);
    }
    if (host__answer_status(answer, err) != STATUS_OK) {
        json_decref(answer);
        return (int)err->code;
    }
    if (out)
        *out = answer;
    else
        json_decref(answer);
    return STATUS_OK;
}

/* The commands of covey-archive. All others are covey-instance's, which loads fewer libraries. */
static bool is_archive_command(const char *command)
{
    static const char *const names[] = {
        "unpack",          "pack",          "restore",        "receive",         "publish",        "backup",
        "backup-index",    "backup-stream", "metadata",       "describe",        "describe-anew",  "templates",
        "template-list",   "template-read", "template-write", "template-remove", "send-changes",   "apply-changes",
        "flatten",         "volume-data",   "write-iso",      "digest",          "record-changes", "clone-tree",
        "send-difference", "backup-join"};
    for (size_t i = 0; i < countof(names); i++)
        if (str_eq(command, names[i]))
            return true;
    return str_prefix(command, "restic-") || str_prefix(command, "disk-");
}

static thread_local struct rpc_call *followed_call;
static thread_local const char *followed_file;
static thread_local const _Atomic int64_t *followed_deadline_ms;

struct rpc_call *helpers_follow(struct rpc_call *call)
{
    followed_call = call;
    return call;
}

void helpers_unfollow(struct rpc_call **followed)
{
    followed_call = *followed = NULL;
}

struct rpc_call *helpers_followed_call(void)
{
    return followed_call;
}

void helpers_follow_file(const char *path)
{
    followed_file = path;
}

void helpers_follow_deadline(const _Atomic int64_t *deadline_ms)
{
    followed_deadline_ms = deadline_ms;
}

static bool is_call_open(void)
{
    return followed_call == NULL || !rpc_call_cancelled(followed_call);
}

int helpers_check_call(struct error *err)
{
    return is_call_open() ? STATUS_OK : error_set(err, STATUS_CANCELLED, "The call was cancelled");
}

static bool is_wanted(int64_t started_ms)
{
    return is_call_open() && (followed_file == NULL || access(followed_file, F_OK) == 0 || errno != ENOENT) &&
           (followed_deadline_ms == NULL || time_mono_ms() < *followed_deadline_ms);
}

static bool handles_whole_volume(const char *command)
{
    static const char *const names[] = {
        "pack",         "restore",        "send-changes", "apply-changes", "digest",       "unpack",
        "clone-tree",   "record-changes", "backup",       "backup-stream", "backup-index", "send-difference",
        "disk-convert", "disk-inspect",   "disk-image",   "receive",       "rsync",        "backup-join"};
    for (size_t i = 0; i < countof(names); i++) {
        if (str_eq(command, names[i])) {
            return true;
        }
    }
    return false;
}

int host__helper(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                 struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    const bool archives = is_archive_command(command);
    const char *argv[] = {archives ? host->archive_helper : host->helper, command, NULL};
    const struct process_limit limit = {.timeout_ms = timeout_ms,
                                        .may_continue = handles_whole_volume(command) ? is_wanted : NULL};
    return host__program(archives ? "covey-archive" : "covey-instance", argv, env, in, limit, out, err);
}

int host__program(const char *name, const char *const argv[], const char *const env[], json_t *in,
                  struct process_limit limit, json_t **out, struct error *err)
{
    struct error local = ERROR_INIT;
    if (out)
        *out = NULL;
    char *input = json_dumps(in, JSON_COMPACT);
    json_decref(in);
    if (!input)
        return error_set(err, STATUS_INVALID_ARGUMENT, "The helper's request contains text that is not UTF-8");
    struct process_result result = {0};
    limit.timeout_ms *= host_patience;
    if (limit.may_continue == NULL && followed_deadline_ms != NULL) {
        limit.may_continue = is_wanted;
    }
    int rc = host__step(&local);
    if (!rc)
        rc = process_run_limited(argv, env, input, HELPER_ANSWER_BYTES_MAX, limit, &result, &local);
    if (!rc)
        rc = parse_response(name, argv, &result, out, &local);
    process_result_free(&result);
    free(input);
    if (rc)
        *err = local;
    return rc;
}
