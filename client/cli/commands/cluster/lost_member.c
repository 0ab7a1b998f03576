/* `covey cluster remove` and `covey cluster give-up`. */
#include "lost_member.h"

#include "client/cli/commands/cluster.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"

#include <stdcountof.h>
#include <string.h>
#include <strings.h>

enum { GIVE_UP_MS = 10 * 60 * 1000 }; /* the server waits for other jobs, and for the end of a lease */

static void print_notes(const json_t *response)
{
    const json_t *notes = json_object_get(response, "notes");
    for (size_t i = 0; i < json_array_size(notes); i++) {
        line_printf("%s.\n", json_string_value(json_array_get(notes, i)));
    }
}

/* ---- remove ---- */

static const char *outcome_text(const json_t *object)
{
    const char *outcome = json_text(object, "outcome");
    if (str_eq(outcome, "deleted") && json_is_true(json_object_get(object, "lost_copy"))) {
        return "is a -lost copy, and is deleted with the member";
    }
    static const char *const texts[][2] = {{"moves", "moves to another member with all its data"},
                                           {"fails-over", "continues from a replica"},
                                           {"deleted", "is deleted from the cluster"},
                                           {"blocks", "prevents the removal"}};
    for (size_t i = 0; i < countof(texts); i++) {
        if (str_eq(outcome, texts[i][0])) {
            return texts[i][1];
        }
    }
    return "has an outcome that this client does not know";
}

static int show_removal(struct covey_client *client, const char *member, bool *needs_host_off, struct error *err)
{
    json_auto_t *plan = NULL;
    if (client_call(client, "LostMembers/GetRemovalPlan", json_pack("{s:s}", "name", member), &plan, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const json_t *objects = json_object_get(plan, "objects");
    if (json_array_size(objects) > 0) {
        line_printf("Plan for the removal of %s:\n", member);
    }
    for (size_t i = 0; i < json_array_size(objects); i++) {
        const json_t *one = json_array_get(objects, i);
        const char *name = json_text(one, "name"), *project = json_text(one, "project");
        const bool is_default = str_eq(project, "default");
        line_printf("  %s %s%s%s %s\n", strchr(name, '/') != NULL ? "volume" : "instance", name,
                    is_default ? "" : " of project ", is_default ? "" : project, outcome_text(one));
        if (!str_empty(json_text(one, "advice"))) {
            line_printf("    %s\n", json_text(one, "advice"));
        }
    }
    print_notes(plan);
    *needs_host_off = json_is_true(json_object_get(plan, "needs_host_off"));
    return STATUS_OK;
}

static int confirm_removal(struct cli *cli, const char *member, struct error *err)
{
    AUTO(free_memory) char *question = xasprintf("Remove %s by force? (yes/no): ", member);
    AUTO(free_memory) char *answer = NULL;
    puts("Use forced removal only for a member that is permanently lost. Images that no other member has are deleted.\n"
         "The host keeps the data on its disks, but can join again only as a new, empty member.");
    if (cli_ask(cli, question, "no", &answer, err) != STATUS_OK) {
        printf("\n");
        return error_hint(err, "the question was not answered, and nothing was changed; see --yes");
    }
    return strcasecmp(answer, "yes") == 0 ? STATUS_OK
                                          : error_set(err, STATUS_CANCELLED, "User aborted delete operation");
}

static int remove_member(struct cli *cli, struct covey_client *client, const char *member, struct error *err)
{
    if (cli_call(cli, client, "Cluster/RemoveMember",
                 json_pack("{s:s,s:b,s:b}", "name", member, "force", cli_switch(cli, "force"), "host_is_off",
                           cli_switch(cli, "host-is-off")),
                 NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "Member %s removed\n", member);
    return STATUS_OK;
}

static int remove_by_force(struct cli *cli, struct covey_client *client, const char *member, struct error *err)
{
    const bool asks = !cli_switch(cli, "yes");
    bool needs_host_off = false;
    json_auto_t *held = member_instances(client, member);
    /* A cluster that an upgrade blocks has no plan. */
    if (asks && show_removal(client, member, &needs_host_off, ERROR_IGNORED) != STATUS_OK) {
        warn_of_names("These instances will be deleted, unless they have a replica or are on shared storage", held,
                      NULL);
        json_auto_t *own_volumes = volumes_count_by_name(client, member);
        warn_of_names("These custom volumes will be deleted, unless they are in a replica", own_volumes, NULL);
        puts("The member's instances and custom volumes are deleted, unless they are replicated or on shared storage.");
    }
    if (needs_host_off && !cli_switch(cli, "host-is-off")) { /* the server would refuse only after the question */
        error_set(err, STATUS_FAILED_PRECONDITION, "An instance may still be running on %s", member);
        return error_hint(err, "turn that host off, and confirm it with --host-is-off");
    }
    if (asks && confirm_removal(cli, member, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *volumes = volumes_count_by_name(client, NULL);
    if (remove_member(cli, client, member, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *left = json_object_size(held) > 0 ? member_instances(client, NULL) : NULL;
    if (left != NULL) {
        warn_of_names("These instances were deleted with the member", held, left);
    }
    warn_of_deleted_volumes(client, volumes);
    return STATUS_OK;
}

int run_cluster_remove(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    AUTO(free_memory) char *member = NULL;
    const bool force = cli_switch(cli, "force"), dry_run = cli_switch(cli, "dry-run");
    if (!force && (dry_run || cli_switch(cli, "host-is-off"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--dry-run and --host-is-off need --force");
    }
    if (cli_resolve(cli, cli->argv[0], &client, &member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!dry_run) {
        return force ? remove_by_force(cli, client, member, err) : remove_member(cli, client, member, err);
    }
    if (show_removal(client, member, &(bool){false}, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "Dry run: nothing was changed.\n");
    return STATUS_OK;
}

/* ---- give-up ---- */

static int request_give_up(struct cli *cli, struct covey_client *client, const char *member, bool dry_run,
                           json_t **response, struct error *err)
{
    json_t *request =
        json_pack("{s:s, s:s*, s:s, s:b, s:b}", "name", member, "project", cli_project(cli, client), "object",
                  cli->argv[1], "host_is_off", cli_switch(cli, "host-is-off"), "dry_run", dry_run);
    if (request == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    }
    const int status = client_call_options(client, "LostMembers/GiveUp", request, response, NULL,
                                           &(struct covey_options){.timeout_ms = GIVE_UP_MS}, err);
    return status;
}

int run_cluster_give_up(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    AUTO(free_memory) char *member = NULL;
    json_auto_t *plan = NULL;
    const bool dry_run = cli_switch(cli, "dry-run"), asks = !cli_switch(cli, "yes");
    if (cli_resolve(cli, cli->argv[0], &client, &member, err) != STATUS_OK ||
        request_give_up(cli, client, member, true, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (dry_run || asks || !cli->quiet) {
        line_printf("%s is deleted from the cluster, and its name becomes free. Its backups in targets stay.\n",
                    cli->argv[1]);
        print_notes(plan);
    }
    if (dry_run) {
        cli_say(cli, "Dry run: nothing was changed.\n");
        return STATUS_OK;
    }
    if ((asks && cli_confirm(cli, err) != STATUS_OK) ||
        request_give_up(cli, client, member, false, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "%s given up\n", cli->argv[1]);
    return STATUS_OK;
}
