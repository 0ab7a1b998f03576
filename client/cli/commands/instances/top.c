/* covey top: running instances, sorted by resource usage. On a terminal the table is redrawn every few seconds;
 * otherwise it is printed once. CPU usage is the difference between two samples. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"

#include "proto/core/time_units.h"
#include "server/model/keys/spelling.h"
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    DELAY_S = 2,
    DELAY_S_MAX = 3600,
    FIRST_DELAY_MS = 1000, /* between the first two samples */
    MS = 1000,
    OTHER_LINES = 5, /* screen lines for borders, headers and the cursor */
    PERCENT = 100,
};

struct usage {
    char *name, *project, *location;
    int64_t cpu_ns, memory, processes, disk;
    double percent;
};

struct sample {
    struct usage *usages;
    size_t count;
    int64_t at_ms;
};

static void sample_clear(struct sample *sample)
{
    for (size_t i = 0; i < sample->count; i++) {
        free(sample->usages[i].name);
        free(sample->usages[i].project);
        free(sample->usages[i].location);
    }
    free(sample->usages);
    *sample = (struct sample){0};
}

static int by_name(const void *a, const void *b)
{
    const struct usage *one = a, *other = b;
    const int order = strcmp(one->project, other->project);
    return order != 0 ? order : strcmp(one->name, other->name);
}

static int by_use(const void *a, const void *b)
{
    const struct usage *one = a, *other = b;
    if (one->percent != other->percent) {
        return one->percent < other->percent ? 1 : -1;
    }
    return one->memory != other->memory ? (one->memory < other->memory ? 1 : -1) : by_name(a, b);
}

static int64_t nested_number(const json_t *object, const char *group, const char *key)
{
    return json_integer_value(json_object_get(json_object_get(object, group), key));
}

static int64_t disk_usage(const json_t *state)
{
    int64_t sum = 0;
    const char *name;
    json_t *disk;
    json_object_foreach(json_object_get(state, "disk"), name, disk) sum +=
        json_integer_value(json_object_get(disk, "usage"));
    return sum;
}

/* Samples all running instances, sorted by name. */
static int take_sample(struct cli *cli, struct covey_client *client, struct sample *sample, struct error *err)
{
    json_t *reply;
    const json_t *instance;
    size_t index;
    *sample = (struct sample){0};
    const int status =
        cli_call(cli, client, "Instances/ListInstances", json_pack("{s:i}", "recursion", 2), &reply, err);
    if (status != STATUS_OK) {
        return status;
    }
    const json_t *instances = json_object_get(reply, "instances");
    sample->usages = xcalloc(json_array_size(instances) + 1, sizeof(*sample->usages));
    sample->at_ms = time_mono_ms();
    json_array_foreach(instances, index, instance)
    {
        const json_t *state = json_object_get(instance, "state");
        if (json_integer_value(json_object_get(state, "pid")) <= 0) {
            continue;
        }
        sample->usages[sample->count++] =
            (struct usage){.name = xstrdup(json_text(instance, "name")),
                           .project = xstrdup(json_text(instance, "project")),
                           .location = xstrdup(json_text(instance, "location")),
                           .cpu_ns = nested_number(state, "cpu", "usage"),
                           .memory = nested_number(state, "memory", "usage"),
                           .processes = json_integer_value(json_object_get(state, "processes")),
                           .disk = disk_usage(state)};
    }
    json_decref(reply);
    qsort(sample->usages, sample->count, sizeof(*sample->usages), by_name);
    return STATUS_OK;
}

static void compute_cpu_usage(struct sample *now, const struct sample *before)
{
    const int64_t elapsed_ms = now->at_ms - before->at_ms;
    for (size_t i = 0; i < now->count && before->count > 0 && elapsed_ms > 0; i++) {
        const struct usage *old = bsearch(&now->usages[i], before->usages, before->count, sizeof(*old), by_name);
        const int64_t used = old != NULL ? now->usages[i].cpu_ns - old->cpu_ns : 0;
        now->usages[i].percent = used > 0 ? (double)used / NS_PER_MS / (double)elapsed_ms * PERCENT : 0;
    }
}

static json_t *sample_to_json(const struct usage *usage)
{
    return json_pack("{s:s, s:s, s:s, s:f, s:I, s:I, s:I}", "name", usage->name, "project", usage->project, "location",
                     usage->location, "cpu_percent", usage->percent, "memory", (json_int_t)usage->memory, "processes",
                     (json_int_t)usage->processes, "disk", (json_int_t)usage->disk);
}

/* Prints at most `rows` instances; 0 means all. */
static int print_sample(struct cli *cli, const struct sample *sample, size_t rows, struct error *err)
{
    static const char *const headers[] = {"NAME", "CPU", "MEMORY", "PROCESSES", "DISK", "PROJECT", "LOCATION"};
    struct usage *sorted = xcalloc(sample->count + 1, sizeof(*sorted));
    struct table table;
    json_t *raw = json_array();
    memcpy(sorted, sample->usages, sample->count * sizeof(*sorted));
    qsort(sorted, sample->count, sizeof(*sorted), by_use);
    table_init(&table, headers, countof(headers));
    table.row_lines = false;
    for (size_t i = 0; i < sample->count && (rows == 0 || i < rows); i++) {
        char *cpu = xasprintf("%.1f%%", sorted[i].percent), *memory = cli_bytes((double)sorted[i].memory);
        char *processes = xasprintf("%lld", (long long)sorted[i].processes);
        char *disk = sorted[i].disk > 0 ? cli_bytes((double)sorted[i].disk) : xstrdup("");
        table_add(&table, sorted[i].name, cpu, memory, processes, disk, sorted[i].project, sorted[i].location);
        json_array_append_new(raw, sample_to_json(&sorted[i]));
        free(cpu);
        free(memory);
        free(processes);
        free(disk);
    }
    const int status = cli_print(cli, &table, raw, err);
    table_free(&table);
    json_decref(raw);
    free(sorted);
    return status;
}

/* Returns false if the user quits with q or the input ends. */
static bool wait_for_redraw(struct cli *cli, int delay_ms)
{
    struct pollfd in = {.fd = fileno(cli->in), .events = POLLIN};
    char key = '\0';
    if (poll(cli_stdin_is_terminal(cli) ? &in : NULL, cli_stdin_is_terminal(cli) ? 1 : 0, delay_ms) <= 0) {
        return true;
    }
    return read(in.fd, &key, 1) == 1 && key != 'q';
}

int run_top(struct cli *cli, struct error *err)
{
    const char *given = cli_flag(cli, "delay");
    const bool terminal = isatty(STDOUT_FILENO) && cli_flag(cli, "format") == NULL;
    struct covey_client *client;
    struct sample before, now;
    int64_t delay_s = DELAY_S;
    if (given != NULL && spelling_seconds(given, 1, DELAY_S_MAX, &delay_s) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid delay \"%s\": it must be 1 to %d seconds", given,
                         DELAY_S_MAX);
    }
    if (cli_check_format(cli, err) != STATUS_OK ||
        cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, &client, NULL, err) != STATUS_OK ||
        take_sample(cli, client, &before, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    bool more = wait_for_redraw(cli, FIRST_DELAY_MS);
    while (more && (status = take_sample(cli, client, &now, err)) == STATUS_OK) {
        struct winsize size = {0};
        compute_cpu_usage(&now, &before);
        sample_clear(&before);
        before = now;
        if (terminal) {
            (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size); /* if this fails, all rows are shown */
            static const char clear_screen[] = "\033[H\033[2J";
            terminal_write_raw(stdout, clear_screen, sizeof clear_screen - 1);
        }
        status = print_sample(cli, &now, size.ws_row > OTHER_LINES ? size.ws_row - OTHER_LINES : 0, err);
        fflush(stdout);
        more = status == STATUS_OK && terminal && wait_for_redraw(cli, (int)delay_s * MS);
    }
    sample_clear(&before);
    return status;
}
