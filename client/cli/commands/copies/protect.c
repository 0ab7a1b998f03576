/* `covey protect` and `covey unprotect`, and the protection section of `covey info`. The server has the rules and the
 * sentences. */
#include "client/cli/commands/copies/protect.h"

#include "client/cli/core/call.h"
#include "client/cli/core/command.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "client/lib/warnings.h"
#include "server/model/keys/spelling.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LINE_COLUMNS = 80, INDENT = 4, REPORT_MS = 60000 };

int cli_instance_names(struct cli *cli, struct covey_client **client, json_t **names, struct error *err)
{
    int status = STATUS_OK;
    *client = NULL;
    *names = json_array();
    for (int i = 0; i < cli->argc && status == STATUS_OK; i++) {
        struct covey_client *own = NULL;
        char *name = NULL;
        status = cli_resolve(cli, cli->argv[i], &own, &name, err);
        if (status == STATUS_OK && *client != NULL && own != *client) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "All instances must be on the same remote");
        } else if (status == STATUS_OK && (*name == '\0' || json_array_append_new(*names, json_string(name)) != 0)) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing or invalid instance name");
        }
        *client = own;
        free(name);
    }
    return status;
}

/* ---- output ---- */

/* Prints an item of a section. Only a terminal gets line breaks, so that scripts can search for a sentence. */
static void print_item(const char *label, const char *text)
{
    const bool wraps = isatty(STDOUT_FILENO) != 0;
    size_t column = (size_t)line_printf("  %s", label);
    for (bool first = true; *text != '\0'; first = false) {
        const size_t length = strcspn(text, " ");
        if (!first && wraps && column + 1 + length >= LINE_COLUMNS) {
            printf("\n%*s", INDENT, "");
            column = INDENT;
        } else if (!first) {
            column += (size_t)printf(" ");
        }
        column += (size_t)line_printf("%.*s", (int)length, text);
        text += length + (text[length] == ' ');
    }
    printf("\n");
}

static void print_items(const char *label, const json_t *texts)
{
    for (size_t i = 0; i < json_array_size(texts); i++) {
        print_item(label, json_string_value(json_array_get(texts, i)));
    }
}

static void print_step(const json_t *step)
{
    struct buf keys = {0};
    const char *key = NULL;
    const json_t *value = NULL;
    line_printf("%s:\n", *json_text(step, "instance") != '\0' ? json_text(step, "instance") : "The whole cluster");
    print_items("", json_object_get(step, "effects"));
    print_items("Warning: ", json_object_get(step, "warnings"));
    json_object_foreach(json_object_get(step, "config"), key, value)
    {
        const char *text = json_string_value(value), *quote = strchr(text, ' ') != NULL ? "\"" : "";
        buf_printf(&keys, "%s%s=%s%s%s", keys.len > 0 ? " " : "", key, quote, *text != '\0' ? text : "(unset)", quote);
    }
    if (keys.len > 0) {
        print_item("Keys: ", keys.data);
    }
    buf_free(&keys);
}

static int print_report(struct cli *cli, struct covey_client *client, const char *instance, const char *heading,
                        struct error *err)
{
    const struct covey_options options = {.timeout_ms = REPORT_MS};
    json_t *report = NULL;
    json_t *request = json_pack("{s:s, s:s}", "instance", instance, "project", cli_project(cli, client));
    fflush(stdout); /* a backup target may be slow */
    if (client_call_options(client, "Protection/GetInstanceProtection", request, &report, NULL, &options, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const json_t *host = json_object_get(report, "host_loss");
    printf("\n%s:\n", heading);
    if (json_is_object(host)) {
        print_item("If its host is lost: ", json_text(host, "summary"));
    }
    print_item(json_is_object(host) ? "If all hosts are lost: " : "If the host is lost: ",
               json_text(json_object_get(report, "total_loss"), "summary"));
    const json_t *volumes = json_object_get(report, "volumes");
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        const json_t *volume = json_array_get(volumes, i);
        char *label = xasprintf("Volume %s/%s: ", json_text(volume, "pool"), json_text(volume, "name"));
        print_item(label, json_text(volume, "summary"));
        free(label);
    }
    print_items("Warning: ", json_object_get(report, "warnings"));
    json_decref(report);
    return STATUS_OK;
}

void cli_show_protection(struct cli *cli, struct covey_client *client, const char *instance)
{
    struct error err = ERROR_INIT;
    if (!cli_is_stock(cli) && print_report(cli, client, instance, "Protection", &err) != STATUS_OK) {
        printf("\nProtection:\n");
        print_item("Unknown: ", err.text);
    }
}

/* ---- the commands ---- */

static int confirm(struct cli *cli, const json_t *plan, struct error *err)
{
    const json_t *steps = json_object_get(plan, "steps");
    bool agreed = true;
    for (size_t i = 0; i < json_array_size(steps); i++) {
        agreed = agreed && json_object_size(json_object_get(json_array_get(steps, i), "config")) == 0;
    }
    agreed = agreed || cli_switch(cli, "yes") || cli_switch(cli, "dry-run");
    for (size_t i = 0; i < json_array_size(steps) && (!agreed || !cli->quiet || cli_switch(cli, "dry-run")); i++) {
        print_step(json_array_get(steps, i));
    }
    return agreed ? STATUS_OK : cli_confirm(cli, err);
}

/* The reports also follow a failure, to show what has been achieved. */
static int apply(struct cli *cli, struct covey_client *client, const char *method, json_t *request, const json_t *plan,
                 struct error *err)
{
    const json_t *steps = json_object_get(plan, "steps");
    json_t *operation = NULL;
    json_object_update_new(request, json_pack("{s:b, s:s}", "dry_run", false, "plan_id", json_text(plan, "id")));
    if (cli_call(cli, client, method, json_incref(request), &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = cli_wait(cli, client, operation, NULL, err);
    json_decref(operation);
    if (!cli->quiet) { /* the plan has shown them */
        struct warning_texts repeated = client_warnings_take();
        warning_texts_clear(&repeated);
    }
    if (status == STATUS_CANCELLED) {
        return error_set(err, STATUS_CANCELLED, "The wait was cancelled; the keys are set, and take effect anyway");
    }
    for (size_t i = 0; i < json_array_size(steps) && !cli->quiet; i++) {
        const char *name = json_text(json_array_get(steps, i), "instance");
        struct error failure = ERROR_INIT;
        if (*name != '\0' && print_report(cli, client, name, name, &failure) != STATUS_OK && status == STATUS_OK) {
            *err = failure;
            status = error_prefix(err, "The keys are set, but there is no report about \"%s\"", name);
        }
    }
    return status;
}

/* Takes the request. */
static int plan_and_apply(struct cli *cli, const char *method, json_t *request, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *names = NULL, *trial = NULL;
    int status = cli_instance_names(cli, &client, &names, err);
    json_object_update_new(request, json_pack("{s:o, s:b}", "instances", names, "dry_run", true));
    if (status == STATUS_OK) {
        status = cli_call(cli, client, method, json_incref(request), &trial, err);
    }
    const json_t *plan = json_object_get(trial, "metadata");
    if (status == STATUS_OK) {
        status = confirm(cli, plan, err);
    }
    if (status == STATUS_OK && !cli_switch(cli, "dry-run")) {
        status = apply(cli, client, method, request, plan, err);
    }
    json_decref(trial);
    json_decref(request);
    return status;
}

/* *out stays 0 without the flag. */
static int read_number(const struct cli *cli, const char *id, bool is_duration, int64_t *out, struct error *err)
{
    const char *text = cli_flag(cli, id);
    if (text == NULL || (is_duration ? spelling_seconds : parse_i64)(text, 1, INT32_MAX, out) == 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "--%s must be %s, not \"%.64s\"", flag_find(id)->name,
                     is_duration ? "a duration such as 30s or 2min" : "a number from 1 to 2147483647", text);
}

/* The options of the request, and the IDs of their flags. */
static const char *const option_flags[][2] = {{"no_failover", "no-failover"},
                                              {"replicas", "protect-replicas"},
                                              {"replica_schedule", "replica-schedule"},
                                              {"max_loss", "max-loss"},
                                              {"failover_after", "failover-after"},
                                              {"no_backups", "no-backups"},
                                              {"backup_target", "backup-target"},
                                              {"backup_schedule", "backup-schedule"},
                                              {"backup_keep", "backup-keep"}};

static const struct flag *flag_of_field(const char *field, size_t length)
{
    for (size_t i = 0; i < countof(option_flags); i++) {
        if (strlen(option_flags[i][0]) == length && strncmp(option_flags[i][0], field, length) == 0) {
            return flag_find(option_flags[i][1]);
        }
    }
    return NULL;
}

/* The server's refusal of an option names fields of the request. A quoted value and a hint stay as they are. */
static int name_flags(struct error *err)
{
    if (flag_of_field(err->field, strlen(err->field)) == NULL) {
        return (int)err->code;
    }
    struct buf text = {0};
    const char *at = err->text;
    while (*at != '\0' && *at != '"' && *at != ';') {
        const size_t word = strspn(at, "abcdefghijklmnopqrstuvwxyz_"), length = word > 0 ? word : 1;
        const struct flag *flag = flag_of_field(at, length);
        if (flag != NULL) {
            buf_printf(&text, "--%s", flag->name);
        } else {
            buf_add(&text, at, length);
        }
        at += length;
    }
    buf_printf(&text, "%s", at);
    snprintf(err->text, sizeof err->text, "%s", text.data);
    buf_free(&text);
    return (int)err->code;
}

int run_protect(struct cli *cli, struct error *err)
{
    int64_t replicas = 0, after_s = 0, loss_s = 0, keep = 0;
    if (read_number(cli, "protect-replicas", false, &replicas, err) != STATUS_OK ||
        read_number(cli, "failover-after", true, &after_s, err) != STATUS_OK ||
        read_number(cli, "max-loss", true, &loss_s, err) != STATUS_OK ||
        read_number(cli, "backup-keep", false, &keep, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:b, s:I, s:s*, s:I, s:b, s:s*, s:s*, s:I}", "no_failover",
                                cli_switch(cli, "no-failover"), "replicas", (json_int_t)replicas, "replica_schedule",
                                cli_flag(cli, "replica-schedule"), "failover_after", (json_int_t)after_s, "no_backups",
                                cli_switch(cli, "no-backups"), "backup_target", cli_flag(cli, "backup-target"),
                                "backup_schedule", cli_flag(cli, "backup-schedule"), "backup_keep", (json_int_t)keep);
    if (request != NULL && loss_s > 0) {
        json_object_set_new(request, "max_loss", json_integer(loss_s));
    }
    if (request == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    }
    return plan_and_apply(cli, "Protection/ProtectInstances", request, err) == STATUS_OK ? STATUS_OK : name_flags(err);
}

int run_unprotect(struct cli *cli, struct error *err)
{
    return plan_and_apply(cli, "Protection/UnprotectInstances", json_object(), err);
}
