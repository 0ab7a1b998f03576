/* The project that holds everything that a run creates, and its removal. An object counts as a run's only if it has the
 * run's mark and, except for an image, a name with the run's ID. Other objects stay, and keep the project.
 *
 * The project's STATE_KEY tells a living run from a killed one. Another run changes it from "running" to "asked", and
 * the owner's keeper thread changes it back. Whoever removes the project first sets it to "removing". Each change is
 * conditional, so an owner that answers too late learns that its results are void. */
#include "selftest.h"

#include "proto/core/cleanup.h"
#include <poll.h>
#include <string.h>

#define STATE_KEY "user.selftest.state"
#define STATE_RUNNING "running"
#define STATE_ASKED "asked"
#define STATE_REMOVING "removing"

enum {
    KEEPER_PAUSE_MS = 1000,
    ANSWER_MS_MAX = 20 * 1000, /* outlasts the election of a leader */
    REMOVAL_TRIES_MAX = 10,    /* the server's background work may hold an object for a moment */
    REMOVAL_PAUSE_MS = 1000,
};

/* Reads the project's state into *found, and changes it to `to` if it is `from`. A NULL `from` matches any state. The
 * caller frees *found. ABORTED means that another client was faster. */
static int change_state(const struct selftest *test, const char *name, const char *from, const char *to, char **found,
                        struct error *err)
{
    AUTO(selftest__release_json) json_t *project = NULL;
    AUTO(free_memory) char *etag = NULL;
    const int status =
        client_call_etag(test->client, "Projects/GetProject", json_pack("{s:s}", "name", name), &project, &etag, err);
    json_t *config = json_object_get(project, "config");
    *found = xstrdup(json_text(config, STATE_KEY));
    if (status != STATUS_OK || (from != NULL && !str_eq(*found, from)) || str_eq(*found, to)) {
        return status;
    }
    json_object_set_new(config, STATE_KEY, json_string(to));
    return client_call(test->client, "Projects/UpdateProject",
                       json_pack("{s:s, s:s, s:O, s:s*}", "name", name, "description",
                                 json_text(project, "description"), "config", config, "if_match", etag),
                       NULL, err);
}

/* ---- removal ---- */

/* A project's list also has the operations of the whole cluster, such as evacuations. */
static bool is_about_a_guest(const json_t *operation, const char *project)
{
    const json_t *urls = json_object_get(json_object_get(operation, "resources"), "instances");
    const char *url = json_array_size(urls) == 1 ? json_string_value(json_array_get(urls, 0)) : NULL;
    AUTO(free_memory) char *path = xasprintf("/1.0/instances/%s-", project);
    AUTO(free_memory) char *query = xasprintf("?project=%s", project);
    return url != NULL && str_prefix(url, path) && str_eq(strchr(url, '?'), query);
}

/* Cancels the guests' tasks where that is possible, and waits for them. Their results do not matter. */
static void end_operations(const struct selftest *test, const char *project)
{
    AUTO(selftest__release_json) json_t *list = NULL;
    json_t *operations = NULL;
    const char *status = NULL;
    if (client_call(test->client, "Operations/ListOperations",
                    json_pack("{s:s, s:i}", "project", project, "recursion", 1), &list, ERROR_IGNORED) != STATUS_OK) {
        return; /* the deletions report what they cannot do */
    }
    json_object_foreach(json_object_get(list, "operations"), status, operations)
    {
        for (size_t i = 0; i < json_array_size(operations); i++) {
            const json_t *operation = json_array_get(operations, i);
            if (!str_eq(json_text(operation, "class"), "task") || !str_eq(status, "running") ||
                !is_about_a_guest(operation, project)) {
                continue;
            }
            if (json_is_true(json_object_get(operation, "may_cancel"))) {
                (void)client_cancel(test->client, json_text(operation, "id"), ERROR_IGNORED);
            }
            (void)selftest__wait(test, operation, false, NULL, ERROR_IGNORED);
        }
    }
}

static int delete_instance(const struct selftest *test, const char *project, const json_t *instance, struct error *err)
{
    const char *name = json_text(instance, "name");
    if (!str_eq(json_text(instance, "status"), "Stopped")) { /* the deletion fails if the instance still runs */
        (void)selftest__operate(
            test, "Instances/UpdateInstanceState",
            json_pack("{s:s, s:s, s:s, s:b}", "name", name, "project", project, "action", "stop", "force", true), false,
            ERROR_IGNORED);
    }
    const int status = selftest__operate(test, "Instances/DeleteInstance",
                                         json_pack("{s:s, s:s}", "name", name, "project", project), false, err);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Cannot delete the instance %s", name);
}

/* Deletes as many as possible, and returns the last error. */
static int delete_instances(const struct selftest *test, const char *project, const char *id, struct error *err)
{
    AUTO(selftest__release_json) json_t *list = NULL;
    int status = client_call(test->client, "Instances/ListInstances",
                             json_pack("{s:s, s:i}", "project", project, "recursion", 1), &list, err);
    const json_t *instances = json_object_get(list, "instances");
    for (size_t i = 0; i < json_array_size(instances); i++) {
        const json_t *instance = json_array_get(instances, i);
        struct error failure = ERROR_INIT;
        if (str_eq(json_text(json_object_get(instance, "config"), SELFTEST_MARK), id) &&
            str_prefix(json_text(instance, "name"), project) &&
            delete_instance(test, project, instance, &failure) != STATUS_OK) {
            *err = failure;
            status = (int)failure.code;
        }
    }
    return status;
}

static int delete_images(const struct selftest *test, const char *project, const char *id, struct error *err)
{
    AUTO(selftest__release_json) json_t *list = NULL;
    int status = client_call(test->client, "Images/ListImages",
                             json_pack("{s:s, s:i}", "project", project, "recursion", 1), &list, err);
    const json_t *images = json_object_get(list, "images");
    for (size_t i = 0; i < json_array_size(images) && status == STATUS_OK; i++) {
        const json_t *image = json_array_get(images, i);
        if (str_eq(json_text(json_object_get(image, "properties"), SELFTEST_MARK), id)) {
            status = selftest__operate(
                test, "Images/DeleteImage",
                json_pack("{s:s, s:s}", "fingerprint", json_text(image, "fingerprint"), "project", project), false,
                err);
        }
    }
    return status;
}

static int try_removal(const struct selftest *test, const char *project, struct error *err)
{
    const char *id = project + strlen(SELFTEST_PREFIX);
    AUTO(free_memory) char *state = NULL;
    const int status = change_state(test, project, NULL, STATE_REMOVING, &state, err);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? STATUS_OK : status;
    }
    end_operations(test, project);
    if (delete_instances(test, project, id, err) != STATUS_OK || delete_images(test, project, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return client_call(test->client, "Projects/DeleteProject", json_pack("{s:s}", "name", project), NULL, err);
}

static int remove_project(const struct selftest *test, const char *project, struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + test->step_ms;
    for (int tries = 1; try_removal(test, project, err) != STATUS_OK; tries++) {
        if (tries == REMOVAL_TRIES_MAX || time_mono_ms() >= deadline_ms) {
            return error_prefix(err, "The project %s remains until a later selftest can remove it", project);
        }
        poll(NULL, 0, REMOVAL_PAUSE_MS);
    }
    return STATUS_OK;
}

/* ---- other runs ---- */

static bool is_of_a_run(const json_t *project)
{
    const char *name = json_text(project, "name"), *id = json_text(json_object_get(project, "config"), SELFTEST_MARK);
    return *id != '\0' && str_prefix(name, SELFTEST_PREFIX) && str_eq(name + strlen(SELFTEST_PREFIX), id);
}

/* Asks the project's owner for a sign of life, and claims the project for removal if none comes. */
static int claim_if_abandoned(const struct selftest *test, const char *project, bool *claimed, struct error *err)
{
    AUTO(free_memory) char *first = NULL;
    int status = change_state(test, project, STATE_RUNNING, STATE_ASKED, &first, err);
    const int64_t deadline_ms = time_mono_ms() + ANSWER_MS_MAX;
    *claimed = false;
    while (status == STATUS_OK || status == STATUS_ABORTED) {
        AUTO(free_memory) char *state = NULL;
        const bool is_late = time_mono_ms() >= deadline_ms;
        status = change_state(test, project, STATE_ASKED, is_late ? STATE_REMOVING : STATE_ASKED, &state, err);
        if (status == STATUS_OK && (is_late || !str_eq(state, STATE_ASKED))) {
            *claimed = !str_eq(state, STATE_RUNNING);
            return STATUS_OK;
        }
        if (!selftest__pause(deadline_ms + ANSWER_MS_MAX)) {
            return error_set(err, STATUS_CANCELLED, "The project %s may belong to a running selftest", project);
        }
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : error_prefix(err, "Cannot inspect the project %s", project);
}

static void add_leftover(struct selftest *test, enum selftest_outcome outcome, const char *detail)
{
    struct selftest_result *all = &test->leftovers;
    all->detail = all->detail == NULL ? arena_strdup(&test->arena, detail)
                                      : arena_printf(&test->arena, "%s; %s", all->detail, detail);
    all->outcome = outcome > all->outcome ? outcome : all->outcome;
}

void selftest__remove_leftovers(struct selftest *test)
{
    AUTO(selftest__release_json) json_t *list = NULL;
    struct error err = ERROR_INIT;
    if (client_call(test->client, "Projects/ListProjects", json_pack("{s:i}", "recursion", 1), &list, &err) !=
        STATUS_OK) {
        add_leftover(test, OUTCOME_NOT_CHECKED, err.text);
    }
    const json_t *projects = json_object_get(list, "projects");
    for (size_t i = 0; i < json_array_size(projects); i++) {
        const char *name = json_text(json_array_get(projects, i), "name");
        bool claimed = false;
        if (!is_of_a_run(json_array_get(projects, i))) {
            continue;
        }
        selftest__progress(test, "Checking whether the selftest of project %s still runs", name);
        if (claim_if_abandoned(test, name, &claimed, &err) != STATUS_OK) {
            add_leftover(test, OUTCOME_NOT_CHECKED, err.text);
        } else if (!claimed) {
            add_leftover(test, OUTCOME_NOT_CHECKED,
                         arena_printf(&test->arena, "%s is in use by another selftest", name));
        } else if (remove_project(test, name, &err) != STATUS_OK) {
            add_leftover(test, OUTCOME_FAILED, err.text);
        } else {
            add_leftover(test, OUTCOME_PASSED, arena_printf(&test->arena, "removed the project %s", name));
        }
    }
}

/* ---- this run ---- */

static void answer_other_runs(const struct selftest *test)
{
    AUTO(free_memory) char *state = NULL;
    const int status = change_state(test, test->project, STATE_ASKED, STATE_RUNNING, &state, ERROR_IGNORED);
    if (status == STATUS_NOT_FOUND || str_eq(state, STATE_REMOVING)) {
        selftest__interrupt(SELFTEST_DISPLACED);
    }
}

static void *keep_project(void *ud)
{
    const struct selftest *test = ud;
    while (!atomic_load(&test->keeper_stops)) {
        answer_other_runs(test);
        poll(NULL, 0, KEEPER_PAUSE_MS);
    }
    return NULL;
}

int selftest__open_project(struct selftest *test, struct error *err)
{
    json_t *request = json_pack("{s:s, s:s, s:{s:s, s:s, s:s, s:s, s:s}}", "name", test->project, "description",
                                "Temporary project of covey admin selftest", "config", SELFTEST_MARK, test->id,
                                STATE_KEY, STATE_RUNNING, "features.images", "true", "features.profiles", "true",
                                "features.storage.volumes", "true");
    if (client_call(test->client, "Projects/CreateProject", request, NULL, err) != STATUS_OK) {
        return error_prefix(err, "Cannot create the project %s", test->project);
    }
    const int failure = thread_group_start(&test->keeper, "keeper", 0, keep_project, test);
    return failure == 0 ? STATUS_OK : error_errno(err, failure, "Cannot start a thread");
}

int selftest__close_project(struct selftest *test, bool was_opened, struct error *err)
{
    atomic_store(&test->keeper_stops, true);
    thread_group_join(&test->keeper, -1);
    if (was_opened) {
        answer_other_runs(test); /* another run may have begun the removal since the keeper's last look */
    }
    return remove_project(test, test->project, err);
}
