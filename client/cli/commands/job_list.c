/* See job_list.h. */
#include "job_list.h"

#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "covey/version.h"
#include "proto/core/cleanup.h"
#include <stdcountof.h>

enum { OBJECTS_SHOWN = 3 }; /* a change of a profile can claim thousands; JSON and YAML have them all */

static char *name_objects(const json_t *claims, bool with_projects)
{
    struct buf text = {0};
    for (size_t i = 0; i < json_array_size(claims) && i < OBJECTS_SHOWN; i++) {
        const json_t *claim = json_array_get(claims, i);
        const char *pool = json_text(claim, "pool");
        buf_printf(&text, "%s%s%s%s%s", i > 0 ? ", " : "", *pool != '\0' ? "volume " : "", pool,
                   *pool != '\0' ? "/" : "", json_text(claim, "name"));
        if (with_projects) {
            buf_printf(&text, " (%s)", json_text(claim, "project"));
        }
    }
    if (json_array_size(claims) > OBJECTS_SHOWN) {
        buf_printf(&text, " and %zu more", json_array_size(claims) - OBJECTS_SHOWN);
    }
    return buf_take(&text);
}

static int print_jobs(struct cli *cli, const json_t *jobs, struct error *err)
{
    static const char *const headers[] = {"OBJECT", "JOB", "STATUS", "OPERATION", "CALLER", "SINCE", "WAITS FOR"};
    struct table table;
    table_init(&table, headers, countof(headers));
    for (size_t i = 0; i < json_array_size(jobs); i++) {
        const json_t *job = json_array_get(jobs, i), *claims = json_object_get(job, "claims");
        AUTO(free_memory) char *objects = name_objects(claims, cli_switch(cli, "all-projects"));
        const char *operation = json_text(job, "operation");
        char since[CLI_SHORT_TIME_SIZE];
        table_add(&table, objects, json_text(json_array_get(claims, 0), "kind"),
                  json_is_true(json_object_get(job, "waiting")) ? "WAITING" : "RUNNING",
                  *operation != '\0' ? operation : json_text(job, "description"), json_text(job, "caller"),
                  cli_plain_time(json_text(job, "since"), since), json_text(job, "waits_for"));
    }
    return cli_list_end(cli, &table, jobs, err);
}

int job_list_print(struct cli *cli, struct covey_client *client, struct error *err)
{
    json_t *reply = NULL;
    int status = cli_call(cli, client, "Jobs/ListJobs", NULL, &reply, err);
    if (status == STATUS_OK) {
        status = print_jobs(cli, json_object_get(reply, "jobs"), err);
    }
    json_decref(reply);
    return status;
}

int job_list_append(struct cli *cli, struct covey_client *client, struct error *err)
{
    const char *format = cli_flag(cli, "format");
    struct error why = ERROR_INIT;
    json_t *reply = NULL;
    /* Scripts read the other formats, and the output of this program under the names lxc and incus. */
    if ((format != NULL && !str_eq(format, "table")) || !str_eq(cli_version(cli), COVEY_VERSION)) {
        return STATUS_OK;
    }
    int status = cli_call(cli, client, "Jobs/ListJobs", NULL, &reply, &why);
    /* The list of operations is empty in a project that the client cannot see, and that is no error. */
    if (status != STATUS_OK && status != STATUS_NOT_FOUND && status != STATUS_PERMISSION_DENIED) {
        *err = why;
        return status;
    }
    status = STATUS_OK;
    if (json_array_size(json_object_get(reply, "jobs")) > 0) {
        line_printf("\nBusy instances and volumes:\n");
        status = print_jobs(cli, json_object_get(reply, "jobs"), err);
    }
    json_decref(reply);
    return status;
}
