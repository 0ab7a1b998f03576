/* See ceph.h. */
#include "ceph.h"

#include "client/cli/commands/storage/ceph.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "inspect.h"
#include "preseed_file.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define PENDING_FILE "form-ceph.json"

enum { CEPH_HOSTS_MIN = 3 };

/* ---- every host ---- */

static bool is_same_disk(const char *one, const char *other)
{
    struct stat a, b;
    return one != NULL && stat(one, &a) == 0 && stat(other, &b) == 0 && S_ISBLK(a.st_mode) && a.st_rdev == b.st_rdev;
}

bool form_ceph_names_disk(const struct form *form, const char *path)
{
    bool found = false;
    for (size_t i = 0; i < json_array_size(form->ceph_disks); i++) {
        found = found || is_same_disk(json_string_value(json_array_get(form->ceph_disks, i)), path);
    }
    return found;
}

const char *form_ceph_inspect(struct form *form, FormFacts *facts)
{
    json_t *answer = NULL, *path = NULL;
    struct error why = ERROR_INIT;
    size_t i = 0;
    facts->ceph_wipe = form->ceph_wipe;
    facts->ceph_disks = (char **)arena_alloc(&form->arena, (json_array_size(form->ceph_disks) + 1) * sizeof(char *));
    json_array_foreach(form->ceph_disks, i, path)
    {
        facts->ceph_disks[facts->n_ceph_disks++] = arena_strdup(&form->arena, json_string_value(path));
    }
    const char *local = form->disk != NULL ? form->disk : json_text(form->storage_config, "source");
    if (form_ceph_names_disk(form, local) || (form->mirror != NULL && form_ceph_names_disk(form, form->mirror))) {
        return arena_printf(&form->arena, "%s cannot serve both Ceph and the local pool",
                            form_ceph_names_disk(form, local) ? local : form->mirror);
    }
    json_t *request = json_pack("{s:O*,s:b}", "paths", form->ceph_disks, "find_spare", form->find_spare);
    if (client_call(form->daemon, "covey.internal.v1.CephAgent/Inspect", request, &answer, &why) != STATUS_OK) {
        return facts->n_ceph_disks > 0
                   ? arena_printf(&form->arena, "its disks for Ceph cannot be inspected: %s", why.text)
                   : NULL;
    }
    json_t *spare = json_object_get(answer, "spare");
    for (i = json_array_size(spare); i-- > 0;) {
        const char *offered = json_string_value(json_array_get(spare, i));
        if (is_same_disk(local, offered) || is_same_disk(form->mirror, offered)) {
            json_array_remove(spare, i);
        }
    }
    char *text = json_dumps(answer, JSON_COMPACT);
    facts->ceph = arena_strdup(&form->arena, text != NULL ? text : "");
    free(text);
    json_decref(answer);
    return NULL;
}

/* ---- the disks of the change ---- */

static void add_disk(json_t *change, const char *member, const char *path, bool wipe)
{
    json_array_append_new(json_object_get(change, "add"),
                          json_pack("{s:s,s:s,s:b}", "member", member, "path", path, "wipe", wipe));
}

static size_t count_disks(const json_t *change, const char *member)
{
    const json_t *disk = NULL;
    size_t i = 0, count = 0;
    json_array_foreach(json_object_get(change, "add"), i, disk)
    {
        count += member == NULL || str_eq(json_text(disk, "member"), member);
    }
    return count;
}

static bool has_ceph_pool(const struct plan *plan)
{
    return str_eq(facts_pool_driver(plan->hosts[0].facts, "ceph"), "ceph");
}

/* Once Ceph is set up, a preseed no longer says which disks the members have: they may have been replaced. */
static void add_named_disks(const struct form *form, const struct plan *plan, json_t *change)
{
    const json_t *host = NULL, *path = NULL;
    size_t i = 0, k = 0;
    for (i = 0; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        for (k = 0;
             k < facts->n_ceph_disks && (form->preseed == NULL || json_object_get(plan->members, facts->name) == NULL);
             k++) {
            add_disk(change, facts->name, facts->ceph_disks[k], facts->ceph_wipe);
        }
    }
    json_array_foreach(has_ceph_pool(plan) ? NULL : json_object_get(form->preseed, "hosts"), i, host)
    {
        const bool joined = json_object_get(plan->members, json_text(host, "name")) != NULL;
        json_array_foreach(joined ? json_object_get(host, "ceph_disks") : NULL, k, path)
        {
            add_disk(change, json_text(host, "name"), json_string_value(path),
                     json_is_true(json_object_get(host, "ceph_wipe")));
        }
    }
}

/* These disks keep their identity, so their `wipe` ends when their host reboots. */
static void add_remembered_disks(const struct form *form, const struct plan *plan, json_t *change)
{
    char *path = remote_config_path(PENDING_FILE);
    json_t *earlier = json_load_file(path, 0, NULL), *missing = json_array(), *disk = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(earlier, "add"), i, disk)
    {
        if (json_object_get(plan->members, json_text(disk, "member")) != NULL &&
            count_disks(change, json_text(disk, "member")) == 0) {
            json_array_append(missing, disk);
        }
    }
    if (json_array_size(missing) > 0) {
        cli_say(form->cli, "Including Ceph's disks from an interrupted run; to leave them out, delete %s.\n", path);
        json_array_extend(json_object_get(change, "add"), missing);
        json_object_update_missing(change, earlier);
    }
    json_decref(missing);
    json_decref(earlier);
    free(path);
}

static json_t *request_plan(struct form *form, const struct plan *plan, json_t *change, struct error *err)
{
    json_t *hosts = json_array();
    for (size_t i = 0; i < plan->host_count; i++) {
        const FormFacts *facts = plan->hosts[i].facts;
        if (json_object_get(plan->members, facts->name) == NULL) {
            json_array_append_new(hosts, json_pack("{s:s,s:s,s:o*}", "name", facts->name, "address", facts->address,
                                                   "facts", json_loads(facts->ceph, 0, NULL)));
        }
    }
    json_t *request = json_pack("{s:O,s:o}", "change", change, "hosts", hosts);
    json_t *answer =
        ceph_request_plan(form->cli, form->daemon, "covey.internal.v1.CephJoining/PlanWithHosts", request, err);
    json_decref(request);
    return answer;
}

/* Adds the first spare disk of each host. Returns whether they are enough. */
static bool add_spare_disks(const struct plan *plan, json_t *change)
{
    for (size_t i = 0; i < plan->host_count; i++) {
        json_t *facts = json_loads(plan->hosts[i].facts->ceph, 0, NULL);
        const char *path = json_string_value(json_array_get(json_object_get(facts, "spare"), 0));
        if (path != NULL) {
            add_disk(change, plan->hosts[i].facts->name, path, false);
        }
        json_decref(facts);
    }
    return count_disks(change, NULL) >= CEPH_HOSTS_MIN;
}

static bool accepts_offer(struct form *form, const json_t *ceph_plan)
{
    const json_t *problem = json_array_get(json_object_get(ceph_plan, "problems"), 0);
    struct buf text = {0};
    bool agreed = false;
    if (problem != NULL) {
        printf("\nThe hosts have spare disks, but cannot run Ceph yet: %s. \"covey ceph add\" can set it up later.\n",
               json_string_value(problem));
        return false;
    }
    ceph_describe_plan(ceph_plan, &text);
    printf("\nThe hosts have spare disks. With Ceph on them, the loss of a host loses no write. Ceph needs a fast "
           "network,\n"
           "and makes writes slower.\n%s",
           text.data);
    buf_free(&text);
    return cli_ask_bool(form->cli, "Set up Ceph? (yes/no) [default=no]: ", "no", &agreed, ERROR_IGNORED) == STATUS_OK &&
           agreed;
}

int form_ceph_check(struct form *form, struct plan *plan, struct error *err)
{
    json_t *change = plan->ceph_change = json_pack("{s:[],s:s*,s:b,s:b}", "add", "network", form->ceph_network,
                                                   "reviewed", !form->confirmed, "default_pool", !has_ceph_pool(plan));
    const json_t *problem = NULL;
    size_t i = 0;
    add_named_disks(form, plan, change);
    add_remembered_disks(form, plan, change);
    const bool offers =
        count_disks(change, NULL) == 0 && !has_ceph_pool(plan) && form->find_spare && plan->problems.len == 0;
    if (offers && !add_spare_disks(plan, change)) {
        json_array_clear(json_object_get(change, "add"));
    }
    if (count_disks(change, NULL) == 0 && !has_ceph_pool(plan)) {
        if (form->ceph_network != NULL) {
            plan_add_problem(plan, form->name, "Ceph has a network, but no host has a disk for it");
        }
        return STATUS_OK;
    }
    json_t *answer = request_plan(form, plan, change, err);
    if (answer == NULL) {
        return error_prefix(err, "Cannot check Ceph");
    }
    json_array_foreach(offers ? NULL : json_object_get(answer, "problems"), i, problem)
    {
        buf_printf(&plan->problems, "  %s\n", json_string_value(problem));
    }
    if (count_disks(change, NULL) > 0 && (!offers || accepts_offer(form, answer))) {
        plan->ceph_plan = json_incref(answer);
        ceph_pin_disks(change, answer);
    }
    json_decref(answer);
    return STATUS_OK;
}

/* ---- after the confirmation ---- */

static const char *stable_path(const struct plan *plan, size_t index)
{
    return json_text(json_array_get(json_object_get(plan->ceph_plan, "disks"), index), "path");
}

int form_ceph_remember(const struct plan *plan, struct error *err)
{
    if (plan->ceph_plan == NULL) {
        return STATUS_OK;
    }
    json_t *change = json_deep_copy(plan->ceph_change), *disk = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(change, "add"), i, disk)
    {
        json_object_set_new(disk, "path", json_string(stable_path(plan, i)));
    }
    char *directory = remote_config_path(""), *path = remote_config_path(PENDING_FILE),
         *text = json_dumps(change, JSON_INDENT(2));
    const bool failed = dir_make(directory, 0700, err) != STATUS_OK ||
                        file_write_atomic(path, text, strlen(text), 0600, err) != STATUS_OK;
    free(directory);
    free(path);
    free(text);
    json_decref(change);
    return failed ? error_prefix(err, "Cannot save the list of Ceph's disks, and nothing was changed") : STATUS_OK;
}

int form_ceph_apply(struct form *form, const struct plan *plan, struct error *err)
{
    if (plan->ceph_plan == NULL) {
        return STATUS_OK;
    }
    cli_say(form->cli, "Setting up Ceph.\n");
    if (ceph_apply_change(form->cli, form->daemon, plan->ceph_change, err) != STATUS_OK) {
        const struct error cause = *err;
        return error_set(err, cause.code, "The hosts have joined, but Ceph is incomplete: %.850s\n" FORM_RUN_AGAIN,
                         cause.text);
    }
    char *path = remote_config_path(PENDING_FILE);
    (void)unlink(path); /* the next run would only find that its disks are OSDs */
    free(path);
    return STATUS_OK;
}

void form_ceph_add_to_preseed(const struct plan *plan, json_t *preseed)
{
    const json_t *disk = NULL;
    size_t i = 0;
    json_array_foreach(plan->ceph_plan != NULL ? json_object_get(plan->ceph_change, "add") : NULL, i, disk)
    {
        json_t *host = (json_t *)form_preseed_host(preseed, json_text(disk, "member"));
        if (host != NULL && json_object_get(host, "ceph_disks") == NULL) {
            json_object_set_new(host, "ceph_disks", json_array());
            json_object_set(host, "ceph_wipe", json_object_get(disk, "wipe"));
        }
        json_array_append_new(json_object_get(host, "ceph_disks"), json_string(stable_path(plan, i)));
    }
    if (plan->ceph_plan != NULL && json_object_get(plan->ceph_change, "network") != NULL) {
        json_object_set_new(preseed, "ceph",
                            json_pack("{s:O}", "network", json_object_get(plan->ceph_change, "network")));
    }
}
