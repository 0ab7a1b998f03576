/* See health_check.h. */
#include "health_check.h"

#include "server/agent/registry/registry.h"
#include "server/agent/system/step.h"
#include "server/helpers/init/plan.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/keys/key_table.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    DURATION_MS_MAX = 24 * 3600 * 1000,
    PAUSE_MS_MIN = 100,
    ATTACH_MS_MAX = 10000, /* besides the timeout, which covey-init enforces */
    POLL_MS = 200,
    KEPT_BYTES_MAX = 4096, /* of the output, and of the helper's messages */
};

/* ---- rules ---- */

static json_t *choose_command(const InstanceSpec *spec, const json_t *given)
{
    const char *own = config__get(spec, "healthcheck.command");
    json_t *words = NULL;
    if (own == NULL) {
        return json_incref(json_object_get(given, "command"));
    }
    return !str_eq(own, "none") && command_split(own, &words, ERROR_IGNORED) == STATUS_OK ? words : NULL;
}

/* `name` is that of a key after "healthcheck.". */
static void choose_number(json_t *settings, const InstanceSpec *spec, const json_t *given, const char *name)
{
    char key[64];
    snprintf(key, sizeof key, "healthcheck.%s", name);
    const char *own = config__get(spec, key), *text = key_value(&instance_keys, key, own);
    int64_t value = json_integer_value(json_object_get(given, name));
    if ((own != NULL || value <= 0) && parse_i64(text, 0, INT32_MAX, &value) != 0) {
        duration_parse(text, &value);
    }
    json_object_set_new(settings, name, json_integer(value < DURATION_MS_MAX ? value : DURATION_MS_MAX));
}

json_t *health_check_settings(struct host *host, const InstanceSpec *spec, const json_t *image)
{
    static const char *const names[] = {"retries", "interval", "timeout", "start_period", "start_interval"};
    const json_t *given = json_object_get(image, "healthcheck");
    json_t *command = image != NULL ? choose_command(spec, given) : NULL;
    if (json_array_size(command) == 0) {
        json_decref(command);
        return NULL;
    }
    json_t *settings = json_pack("{s:o, s:{}}", "command", command, "exec");
    for (size_t i = 0; i < countof(names); i++) {
        choose_number(settings, spec, given, names[i]);
    }
    char *key = instances__key(spec->project, spec->name);
    runtime_default(host)->describe_exec(host, key, spec, json_object_get(settings, "exec"));
    free(key);
    return settings;
}

static int64_t number_of(const json_t *settings, const char *name)
{
    return json_integer_value(json_object_get(settings, name));
}

static bool is_in_start_period(const struct health *health, const json_t *settings, int64_t now_ms)
{
    return health->state == HEALTH_STARTING && now_ms - health->started_ms < number_of(settings, "start_period");
}

void health_apply(struct health *health, const json_t *settings, bool passed, int64_t now_ms)
{
    if (passed) {
        health->state = HEALTH_HEALTHY;
        health->failures = 0;
    } else if (!is_in_start_period(health, settings, now_ms) && ++health->failures >= number_of(settings, "retries")) {
        health->state = HEALTH_UNHEALTHY;
    }
}

int64_t health_pause_ms(const struct health *health, const json_t *settings, int64_t now_ms)
{
    const int64_t ms =
        number_of(settings, is_in_start_period(health, settings, now_ms) ? "start_interval" : "interval");
    return ms > PAUSE_MS_MIN ? ms : PAUSE_MS_MIN;
}

/* ---- running ---- */

static char *first_line(const json_t *settings)
{
    json_t *command = json_pack("[s, s, o]", APPLICATION_MOUNT "/" APPLICATION_INIT, "check",
                                json_sprintf("%lld", (long long)number_of(settings, "timeout")));
    json_array_extend(command, json_object_get(settings, "command"));
    json_t *request = json_pack("{s:o, s:[]}", "command", command, "environment");
    json_object_update(request, json_object_get(settings, "exec"));
    char *text = json_dumps(request, JSON_COMPACT), *line = xasprintf("%s\n", text);
    free(text);
    json_decref(request);
    return line;
}

/* Sends the request, and collects the output and the helper's messages until the helper has closed its socket. */
static void converse(const struct host *host, const char *line, const int fds[2], struct buf texts[2], int64_t until_ms)
{
    struct pollfd waiting[] = {{.fd = fds[0], .events = POLLIN}, {.fd = fds[1]}};
    while (waiting[1].fd >= 0 && time_mono_ms() < until_ms && !host->stopping) {
        waiting[1].events = *line != '\0' ? POLLIN | POLLOUT : POLLIN;
        if (poll(waiting, 2, POLL_MS) <= 0) {
            continue;
        }
        if ((waiting[1].revents & POLLOUT) != 0) {
            const ssize_t sent = send(fds[1], line, strlen(line), MSG_NOSIGNAL | MSG_DONTWAIT);
            line += sent > 0 ? sent : 0;
        }
        for (size_t i = 0; i < 2; i++) {
            char part[KEPT_BYTES_MAX];
            const ssize_t count = (waiting[i].revents & ~POLLOUT) != 0 ? read(fds[i], part, sizeof part) : -1;
            if (count > 0 && texts[i].len < KEPT_BYTES_MAX) {
                buf_add(&texts[i], part, (size_t)count);
            } else if (count <= 0 && (waiting[i].revents & ~POLLOUT) != 0) {
                waiting[i].fd = -1;
            }
        }
    }
}

/* The detail is one line of ASCII, whatever the command has printed. */
static bool read_result(const struct buf *output, const struct buf *messages, char detail[HEALTH_DETAIL_BYTES])
{
    const char *last = messages->len > 0 ? strrchr(messages->data, '{') : NULL;
    json_t *result = last != NULL ? json_loads(last, 0, NULL) : NULL;
    const bool ended = json_is_integer(json_object_get(result, "return"));
    const int64_t status = number_of(result, "return");
    const char *text = json_string_value(json_object_get(result, "error"));
    text = text != NULL ? text : output->len > 0 ? output->data : "";
    detail[0] = '\0';
    if (!ended) {
        snprintf(detail, HEALTH_DETAIL_BYTES, "The check could not be run in time");
    } else if (status != 0) {
        snprintf(detail, HEALTH_DETAIL_BYTES, "Exit status %d%s%.400s", (int)status, *text != '\0' ? ": " : "", text);
    }
    for (char *c = detail; *c != '\0'; c++) {
        *c = (char)(*c >= ' ' && *c <= '~' ? *c : ' ');
    }
    for (size_t end = strlen(detail); end > 0 && detail[end - 1] == ' '; end--) {
        detail[end - 1] = '\0';
    }
    json_decref(result);
    return ended && status == 0;
}

static void close_all(const int *fds, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (fds[i] >= 0) {
            close(fds[i]);
        }
    }
}

bool health_check_run(struct host *host, const char *key, const json_t *settings, char detail[HEALTH_DETAIL_BYTES])
{
    int output[2] = {-1, -1}, control[2] = {-1, -1};
    struct buf texts[2] = {{0}, {0}};
    pid_t helper = 0;
    const int null = open("/dev/null", O_RDONLY | O_CLOEXEC);
    const int reason =
        null < 0 || pipe2(output, O_CLOEXEC) < 0 || socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, control) < 0
            ? errno
            : instances__runtime(host, key)->spawn_exec(host, (const int[]){null, output[1], output[1], control[1]},
                                                        &helper);
    close_all((const int[]){null, output[1], control[1]}, 3);
    const int ours[] = {output[0], control[0]};
    if (reason == 0) {
        char *line = first_line(settings);
        converse(host, line, ours, texts,
                 time_mono_ms() + number_of(settings, "timeout") + (int64_t)ATTACH_MS_MAX * host_patience);
        free(line);
        kill(helper, SIGKILL); /* the command dies with it */
        while (waitpid(helper, NULL, 0) < 0 && errno == EINTR) {
        }
    }
    close_all(ours, 2);
    const bool passed = read_result(&texts[0], &texts[1], detail);
    buf_free(&texts[0]);
    buf_free(&texts[1]);
    return passed;
}
