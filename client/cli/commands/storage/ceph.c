/* See ceph.h. The server makes the plan and has all rules. */
#include "client/cli/commands/storage/ceph.h"

#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static const struct covey_options patient = {.timeout_ms = 600000}; /* the server waits for Ceph and disks */

static char *size_of(const json_t *object, const char *key)
{
    return cli_bytes((double)json_integer_value(json_object_get(object, key)));
}

/* For a command whose only argument is a remote. Without its colon, the command would act on the default remote. */
static int resolve_remote(struct cli *cli, struct covey_client **client, struct error *err)
{
    char *name = NULL;
    int status = cli_resolve(cli, cli->argc > 0 ? cli->argv[0] : NULL, client, &name, err);
    if (status == STATUS_OK && !str_empty(name)) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The argument must be a remote, such as \"%.64s:\"", name);
    }
    free(name);
    return status;
}

/* ---- the status ---- */

static void print_summary(const json_t *status)
{
    const json_t *one = NULL;
    size_t i = 0;
    line_printf("State:    %s\n", json_text(status, "state"));
    line_printf("Network:  %s\n",
                *json_text(status, "network") != '\0' ? json_text(status, "network") : "that of the cluster");
    json_array_foreach(json_object_get(status, "monitors"), i, one)
    {
        line_printf("%-10s%s (%s): %s\n", i == 0 ? "Monitors:" : "", json_text(one, "member"),
                    json_text(one, "address"), json_text(one, "state"));
    }
    json_array_foreach(json_object_get(status, "metadata_servers"), i, one)
    {
        line_printf("%-10s%s: %s\n", i == 0 ? "CephFS:" : "", json_text(one, "member"), json_text(one, "state"));
    }
    if (*json_text(status, "operation") != '\0') {
        line_printf("Changing: operation %s\n", json_text(status, "operation"));
    }
    json_array_foreach(json_object_get(status, "faults"), i, one)
    {
        line_printf("Fault:    %s %s\n", json_text(one, "cause"), json_text(one, "fix"));
    }
    json_array_foreach(json_object_get(status, "health_checks"), i, one)
    {
        line_printf("%-10s%s\n", i == 0 ? "Health:" : "", json_string_value(one));
    }
}

int run_ceph_status(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"OSD", "MEMBER", "DISK", "STATE", "USED", "SIZE"};
    struct covey_client *client = NULL;
    struct table table;
    json_t *status = NULL, *osd = NULL;
    size_t i = 0;
    if (cli_check_format(cli, err) != STATUS_OK || resolve_remote(cli, &client, err) != STATUS_OK ||
        client_call_options(client, "Ceph/GetCephStatus", NULL, &status, NULL, &patient, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *format = cli_flag(cli, "format");
    const bool for_people = format == NULL || str_eq(format, "table") || str_eq(format, "compact");
    if (for_people && str_eq(json_text(status, "state"), "Absent")) {
        printf("covey has set up no Ceph here; see \"covey ceph add\".\n");
        json_decref(status);
        return STATUS_OK;
    }
    if (for_people) {
        print_summary(status);
    }
    table_init(&table, headers, countof(headers));
    json_array_foreach(json_object_get(status, "osds"), i, osd)
    {
        char *used = size_of(osd, "used"), *size = size_of(osd, "size");
        table_add(&table, json_text(osd, "name"), json_text(osd, "member"), json_text(osd, "disk"),
                  json_text(osd, "state"), used, size);
        free(used);
        free(size);
    }
    const int printed = cli_print(cli, &table, status, err);
    table_free(&table);
    json_decref(status);
    return printed;
}

/* ---- plans ---- */

json_t *ceph_request_plan(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                          struct error *err)
{
    json_t *plan = NULL;
    if (client_call_options(client, method, json_incref(request), &plan, NULL, &patient, err) != STATUS_OK) {
        return NULL;
    }
    if (*json_text(plan, "operation") == '\0' || cli_switch(cli, "dry-run")) {
        return plan;
    }
    cli_say(cli, "Waiting for the change of Ceph that is in progress; \"covey operation delete %s\" cancels it.\n",
            json_text(plan, "operation"));
    fflush(stdout);
    /* The next plan shows what that change has left to do. */
    if (client_wait(client, json_text(plan, "operation"), 0, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK) {
        cli_say(cli, "That change has succeeded.\n");
        fflush(stdout);
    }
    json_decref(plan);
    return client_call_options(client, method, json_incref(request), &plan, NULL, &patient, err) == STATUS_OK ? plan
                                                                                                              : NULL;
}

void ceph_describe_plan(const json_t *plan, struct buf *out)
{
    static const char *const headers[] = {"MEMBER", "DISK FOR CEPH", "MODEL", "SIZE", "ACTION"};
    const json_t *one = NULL;
    struct table table;
    size_t i = 0;
    table_init(&table, headers, countof(headers));
    json_array_foreach(json_object_get(plan, "disks"), i, one)
    {
        const char *content = json_text(one, "content"), *osd = json_text(one, "osd");
        char *size = size_of(one, "size");
        char *action = *osd != '\0' ? xasprintf("stays %s", osd)
                                    : xasprintf("WILL BE ERASED (%s)", *content != '\0' ? content : "empty");
        table_add(&table, json_text(one, "member"), json_text(one, "path"), json_text(one, "model"), size, action);
        free(size);
        free(action);
    }
    if (table.rows > 0) {
        table_render(&table, out);
    }
    table_free(&table);
    json_array_foreach(json_object_get(plan, "steps"), i, one)
    {
        buf_printf(out, "%s\n", json_string_value(one));
    }
}

void ceph_pin_disks(json_t *change, const json_t *plan)
{
    json_t *disk = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(change, "add"), i, disk)
    {
        json_object_set(disk, "identity",
                        json_object_get(json_array_get(json_object_get(plan, "disks"), i), "identity"));
    }
}

int ceph_apply_change(struct cli *cli, struct covey_client *client, json_t *change, struct error *err)
{
    json_t *operation = NULL;
    if (client_call_options(client, "Ceph/ChangeCeph", json_incref(change), &operation, NULL, &patient, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const int status = cli_wait(cli, client, operation, NULL, err);
    json_decref(operation);
    return status;
}

/* ---- changes ---- */

static int refuse_problems(const json_t *plan, struct error *err)
{
    const json_t *problems = json_object_get(plan, "problems"), *one = NULL;
    size_t i = 0;
    json_array_foreach(problems, i, one)
    {
        line_fprintf(stderr, "  %s\n", json_string_value(one));
    }
    return json_array_size(problems) == 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The checks failed, and nothing was changed");
}

static int confirm_and_apply(struct cli *cli, struct covey_client *client, json_t *change, const json_t *plan,
                             struct error *err)
{
    struct buf text = {0};
    bool agreed = cli_switch(cli, "yes");
    if (refuse_problems(plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    ceph_describe_plan(plan, &text);
    if (text.len > 0 && (!agreed || !cli->quiet)) {
        fputs(text.data, stdout);
    }
    fflush(stdout);
    buf_free(&text);
    if (cli_switch(cli, "dry-run")) {
        return STATUS_OK;
    }
    if (!agreed && cli_ask_bool(cli, "Continue? (yes/no) [default=no]: ", "no", &agreed, err) != STATUS_OK) {
        return error_set(err, STATUS_CANCELLED, "The question was not answered, and nothing was changed; see --yes");
    }
    if (!agreed) {
        return error_set(err, STATUS_CANCELLED, "Cancelled; nothing was changed");
    }
    ceph_pin_disks(change, plan);
    if (ceph_apply_change(cli, client, change, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "Done; \"covey ceph status\" shows whether Ceph is still copying data.\n");
    return STATUS_OK;
}

/* Consumes `change`, which is NULL if an argument is not UTF-8. */
static int run_change(struct cli *cli, struct covey_client *client, json_t *change, struct error *err)
{
    if (change == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "An argument is not valid UTF-8");
    }
    json_object_set_new(change, "reviewed", json_boolean(!cli_switch(cli, "yes")));
    json_t *plan = ceph_request_plan(cli, client, "Ceph/PlanCephChange", change, err);
    const int status = plan != NULL ? confirm_and_apply(cli, client, change, plan, err) : (int)err->code;
    json_decref(plan);
    json_decref(change);
    return status;
}

int run_ceph_add(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    const char *first = cli->argv[0];
    const bool remote = first[strcspn(first, ":=")] == ':'; /* a disk's path may have colons too */
    if (cli_resolve(cli, remote ? first : NULL, &client, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *disks = json_array();
    for (int i = 0; i < cli->argc; i++) {
        const char *word = i == 0 && remote ? strchr(first, ':') + 1 : cli->argv[i], *path = strstr(word, "=/");
        if (path == NULL || path == word ||
            json_array_append_new(disks, json_pack("{s:s#,s:s,s:b}", "member", word, (int)(path - word), "path",
                                                   path + 1, "wipe", cli_switch(cli, "wipe-disks"))) != 0) {
            json_decref(disks);
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "\"%.200s\" is not a member and a disk, such as node1=/dev/sdb", word);
        }
    }
    return run_change(cli, client, json_pack("{s:o,s:s*}", "add", disks, "network", cli_flag(cli, "ceph-subnet")), err);
}

int run_ceph_add_cephfs(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    if (resolve_remote(cli, &client, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run_change(cli, client, json_pack("{s:b}", "cephfs", true), err);
}

/* Returns the name of the OSD's member, which the caller frees, or NULL with an error. */
static char *find_member_of(struct covey_client *client, const char *name, struct error *err)
{
    json_t *status = NULL, *osd = NULL;
    char *member = NULL;
    size_t i = 0;
    if (client_call_options(client, "Ceph/GetCephStatus", NULL, &status, NULL, &patient, err) != STATUS_OK) {
        return NULL;
    }
    json_array_foreach(json_object_get(status, "osds"), i, osd)
    {
        member = member == NULL && str_eq(json_text(osd, "name"), name) ? xstrdup(json_text(osd, "member")) : member;
    }
    if (member == NULL) {
        error_set(err, STATUS_NOT_FOUND, "\"covey ceph status\" lists no OSD \"%.64s\"", name);
    } else if (*member == '\0') {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "%s has never started, so its host is unknown; use \"covey ceph remove\" and \"covey ceph add\"",
                  name);
        free(member);
        member = NULL;
    }
    json_decref(status);
    return member;
}

int run_ceph_replace(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *osd = NULL, *member = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &osd, err) != STATUS_OK ||
        (member = find_member_of(client, osd, err)) == NULL) {
        free(osd);
        return (int)err->code;
    }
    json_t *change = json_pack("{s:[{s:s,s:s,s:b}],s:[s]}", "add", "member", member, "path", cli->argv[1], "wipe",
                               cli_switch(cli, "wipe-disks"), "remove", osd);
    free(osd);
    free(member);
    return run_change(cli, client, change, err);
}

static int remove_named(struct cli *cli, const char *format, const char *field, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *change = json_pack(format, field, name);
    free(name);
    return run_change(cli, client, change, err);
}

int run_ceph_remove(struct cli *cli, struct error *err)
{
    return remove_named(cli, "{s:[s]}", "remove", err);
}

int run_ceph_remove_host(struct cli *cli, struct error *err)
{
    return remove_named(cli, "{s:s}", "remove_host", err);
}
