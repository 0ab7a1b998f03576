/* The command itself: flags, the plan, the confirmation, and the order of the work. */
#include "client/cli/admin/migrate/migrate.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/signals.h"

#include "server/model/keys/spelling.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

enum { STOP_TIMEOUT_S = 120, SOURCE_ID_DIGITS = 12, SIGNAL_EXIT_BASE = 128 };

static int parse_mapping(struct migration *run, const char *id, const char *name, json_t **mapping, struct error *err)
{
    const char *pairs[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(run->cli, id, pairs, CLI_FLAGS_MAX);
    *mapping = migrate_own(run, json_object());
    for (size_t i = 0; i < count; i++) {
        const char *equal = strchr(pairs[i], '=');
        if (equal == NULL || equal == pairs[i] || equal[1] == '\0') {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid --%s \"%s\": it must be OLD=NEW", name, pairs[i]);
        }
        const char *old = arena_strndup(&run->arena, pairs[i], (size_t)(equal - pairs[i]));
        if (json_object_get(*mapping, old) != NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid --%s: \"%s\" is given twice", name, old);
        }
        json_object_set_new(*mapping, old, json_string(equal + 1));
    }
    return STATUS_OK;
}

static int parse_flags(struct migration *run, struct error *err)
{
    const char *timeout = cli_flag(run->cli, "migrate-timeout");
    run->stop_timeout_s = STOP_TIMEOUT_S;
    if (timeout != NULL && spelling_seconds(timeout, 1, INT32_MAX, &run->stop_timeout_s) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid --timeout \"%s\": it must be a positive number of seconds", timeout);
    }
    if (parse_mapping(run, "migrate-pool", "pool", &run->pools, err) != STATUS_OK ||
        parse_mapping(run, "migrate-network", "network", &run->networks, err) != STATUS_OK) {
        return (int)err->code;
    }
    return parse_mapping(run, "migrate-member", "member", &run->named_members, err);
}

static bool has_pool(struct migration *run, const struct server *server, const char *name)
{
    return json_object_get(server->pools, name) != NULL;
}

static bool has_network(struct migration *run, const struct server *server, const char *name)
{
    return json_object_get(server->interfaces, name) != NULL ||
           inventory_find(run, server, ITEM_NETWORK, "default", "", name, NULL) != NULL;
}

/* A standalone source counts as one member with its host name. */
static bool has_member(struct migration *run, const struct server *server, const char *name)
{
    return json_object_get(server->members, name) != NULL ||
           (server == &run->source && !server->clustered &&
            str_eq(json_text(server->environment, "server_name"), name));
}

static int check_mapping(struct migration *run, const char *what, json_t *mapping,
                         bool (*has)(struct migration *run, const struct server *server, const char *name),
                         struct error *err)
{
    const char *old = NULL;
    json_t *value = NULL;
    json_object_foreach(mapping, old, value)
    {
        if (!has(run, &run->source, old)) {
            return error_set(err, STATUS_NOT_FOUND, "Invalid --%s: the source has no %s \"%s\"", what, what, old);
        }
        if (!has(run, &run->destination, json_string_value(value))) {
            return error_set(err, STATUS_NOT_FOUND, "Invalid --%s: the destination has no %s \"%s\"", what, what,
                             json_string_value(value));
        }
    }
    return STATUS_OK;
}

static int find_source_server(struct migration *run, const char *remote, struct error *err)
{
    char *address = NULL, fingerprint[FINGERPRINT_SIZE] = "";
    struct buf certificate = {0};
    int status = remote_address(run->cli, remote, &address, &certificate, err);
    if (status == STATUS_OK && address == NULL) {
        status =
            error_set(err, STATUS_INVALID_ARGUMENT, "The source must be a remote: add it with \"covey remote add\"");
    }
    if (status == STATUS_OK) {
        status = cert_fingerprint(certificate.data, fingerprint, err);
        run->url = arena_printf(&run->arena, "https://%s", address);
        run->certificate = arena_strdup(&run->arena, certificate.data);
        run->source_id = arena_printf(&run->arena, "%.*s", SOURCE_ID_DIGITS, fingerprint);
    }
    buf_free(&certificate);
    free(address);
    return status;
}

static int connect_servers(struct migration *run, struct error *err)
{
    const char *remote = arena_strndup(&run->arena, run->cli->argv[0], strcspn(run->cli->argv[0], ":"));
    if (find_source_server(run, *remote != '\0' ? remote : "local", err) != STATUS_OK ||
        (run->source.rest = rest_open(run->cli, remote, err)) == NULL ||
        (run->destination.rest = rest_open(run->cli, "local", err)) == NULL ||
        inventory_connect(run, &run->source, err) != STATUS_OK ||
        inventory_connect(run, &run->destination, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_prefix(json_text(run->destination.environment, "certificate_fingerprint"), run->source_id)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The remote \"%s\" is the destination itself", remote);
    }
    return STATUS_OK;
}

/* A transfer goes on without the client that started it. */
static int wait_for_earlier_transfers(struct migration *run, struct error *err)
{
    json_t *names = migrate_own(run, json_object());
    for (size_t i = 0; i < run->source.count; i++) {
        const struct item *item = run->source.items[i];
        if (item_has_data(item)) {
            json_object_set_new(names, migrate_escape(run, item->name), json_true());
        }
    }
    for (size_t i = 0; i < run->source.count; i++) {
        const struct item *item = run->source.items[i];
        if (item->kind == ITEM_PROJECT &&
            migrate_wait_for_tasks(run, &run->destination, item->name, names, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int make_plan(struct migration *run, struct error *err)
{
    if (inventory_read(run, &run->source, err) != STATUS_OK ||
        (!cli_switch(run->cli, "dry-run") && wait_for_earlier_transfers(run, err) != STATUS_OK) ||
        inventory_read(run, &run->destination, err) != STATUS_OK ||
        check_mapping(run, "pool", run->pools, has_pool, err) != STATUS_OK ||
        check_mapping(run, "network", run->networks, has_network, err) != STATUS_OK ||
        check_mapping(run, "member", run->named_members, has_member, err) != STATUS_OK ||
        addresses_read_all(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    networks_keep_mtus(run);
    do {
        if (plan_make(run, err) != STATUS_OK || rehearse_plan(run, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (networks_abandon_overlays(run));
    const size_t refused = plan_print(run);
    unsupported_print(run);
    if (refused > 0) {
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "%zu object%s cannot be migrated, so nothing was changed. Fix the problems, or leave objects out "
            "with --skip",
            refused, refused == 1 ? "" : "s");
    }
    return STATUS_OK;
}

/* Counts the objects, including those that an earlier run has finished. Returns whether any is left. */
static bool count_steps(struct migration *run)
{
    for (size_t i = 0; i < run->source.count; i++) {
        run->steps += run->source.items[i]->action >= ACTION_KEEP;
        run->steps_done += run->source.items[i]->action == ACTION_KEEP;
    }
    return run->steps_done < run->steps;
}

/* Runs on the signal thread. */
static void on_signal(int number, void *ud)
{
    struct migration *run = ud;
    if (number != SIGINT && number != SIGTERM && number != SIGHUP && number != SIGQUIT) {
        return;
    }
    if (atomic_fetch_add(&run->interrupts, 1) > 0) {
        _exit(SIGNAL_EXIT_BASE + number);
    }
    fprintf(stderr, "\nStopping after the current step. Interrupt again to exit at once.\n");
}

static int carry_out(struct migration *run, struct error *err)
{
    for (enum write_phase phase = 0; phase < PHASE_DATA; phase++) {
        for (size_t i = 0; i < run->source.count; i++) {
            struct item *item = run->source.items[i];
            if (!item_is_written(item) || item_phase(item) != phase) {
                continue;
            }
            if (object_write(run, item, err) != STATUS_OK || verify_object(run, item, err) != STATUS_OK) {
                return error_prefix(err, "%s", item->label);
            }
            run->steps_done++;
            crash_point("migrate-from:object-written");
        }
    }
    return groups_migrate(run, err);
}

static void print_summary(const struct migration *run)
{
    size_t objects = 0, files = 0, unverified = 0;
    for (size_t i = 0; i < run->source.count; i++) {
        const struct item *item = run->source.items[i];
        objects += item_is_written(item);
        files += item->files_compared;
        unverified += item_is_written(item) && item->unverified;
    }
    cli_say(run->cli, "Compared %zu object%s and %zu file%s with the source, and found no difference.\n", objects,
            objects == 1 ? "" : "s", files, files == 1 ? "" : "s");
    if (unverified > 0) {
        cli_say(run->cli, "The files of %zu object%s were not compared, and their hard links were not restored.\n",
                unverified, unverified == 1 ? "" : "s");
    }
    cli_say(run->cli, "The migration is complete. The originals remain at the source, stopped.\n");
}

static int refuse_differences(size_t differences, struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "Everything was copied, but the result has %zu difference%s from the source. The originals "
                     "remain there, stopped",
                     differences, differences == 1 ? "" : "s");
}

static int migrate(struct migration *run, struct error *err)
{
    bool confirmed = cli_switch(run->cli, "yes");
    if (make_plan(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool left = count_steps(run);
    const size_t earlier = left ? 0 : verify_print(run);
    if (earlier > 0) {
        return refuse_differences(earlier, err);
    }
    if (!left || cli_switch(run->cli, "dry-run")) {
        cli_say(run->cli, !left ? "There is nothing left to migrate.\n" : "Dry run: nothing was changed.\n");
        return STATUS_OK;
    }
    if (!confirmed &&
        cli_ask_bool(run->cli, "Running instances are stopped for their final copy. Continue? (yes/no) [default=no]: ",
                     "no", &confirmed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!confirmed) {
        return error_set(err, STATUS_CANCELLED, "The migration was not confirmed, so nothing was changed");
    }
    signals_handle(on_signal, run);
    const int status = carry_out(run, err);
    signals_handle(NULL, NULL);
    const size_t differences = verify_print(run);
    if (status != STATUS_OK) {
        const struct error cause = *err;
        return error_set(err, cause.code, "%s\n%s the same command again to continue.", cause.text,
                         cause.code == STATUS_CANCELLED ? "Run" : "When the cause is fixed, run");
    }
    if (differences > 0) {
        return refuse_differences(differences, err);
    }
    print_summary(run);
    return STATUS_OK;
}

/* Two runs could overwrite a copy that the other has started. Returns the descriptor that holds the lock, or -1. */
static int lock_source(const struct migration *run, struct error *err)
{
    char *path = remote_config_path("migrate-from.lock");
    int fd = open(path, O_CREAT | O_RDWR | O_CLOEXEC, 0600);
    if (fd < 0) {
        error_errno(err, errno, "Failed to open %s", path);
    } else if (!cli_switch(run->cli, "dry-run") && flock(fd, LOCK_EX | LOCK_NB) < 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Another \"covey admin migrate-from\" is running");
        close(fd);
        fd = -1;
    }
    free(path);
    return fd;
}

int run_admin_migrate_from(struct cli *cli, struct error *err)
{
    struct migration run = {
        .cli = cli, .owned = json_array(), .source.role = "source", .destination.role = "destination"};
    int lock = -1;
    arena_init(&run.arena);
    const bool ready = parse_flags(&run, err) == STATUS_OK && connect_servers(&run, err) == STATUS_OK &&
                       (lock = lock_source(&run, err)) >= 0;
    const int status = ready ? migrate(&run, err) : (int)err->code;
    if (lock >= 0) {
        close(lock);
    }
    rest_close(run.source.rest);
    rest_close(run.destination.rest);
    json_decref(run.owned);
    arena_clear(&run.arena);
    return status;
}
