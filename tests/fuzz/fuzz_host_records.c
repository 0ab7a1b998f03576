/* Short texts that the server's programs parse: the output of tools, their own records, and single fields of requests.
 * The first byte selects the parser. */
#include "host_records.h"
#include "server/core/base/restrictions.h"
#include "server/core/events/events_private.h"
#include "server/core/listener/proxy_header.h"
#include "server/daemon/pragmas.h"
#include "server/model/instances/instance_sizes.h"
#include "storage/sql.h"
#include <stdcountof.h>

// NOLINTNEXTLINE(bugprone-suspicious-include): the parser is private
#include "server/lib/migration/dial.c"

struct daemon *the_daemon;

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    log_init("fuzz", LOG_LEVEL_ERROR);
    return 0;
}

typeof(dir_make) __wrap_dir_make;
int __wrap_dir_make(const char *path, mode_t mode, struct error *err)
{
    return STATUS_OK;
}

typeof(file_write_atomic) __wrap_file_write_atomic;
int __wrap_file_write_atomic(const char *path, const void *data, size_t len, mode_t mode, struct error *err)
{
    return STATUS_OK;
}

/* What is scanned of `covey admin sql` before SQLite receives it. */
static void fuzz_sql(const struct fuzz_input *input)
{
    bool on = false;
    const char *statement = sql_skip_comments(input->text);
    must(sql_skip_comments(statement) == statement);
    must(!pragma_asks(input->text) || !pragma_sets_foreign_keys(input->text, &on));
    char *changed = xstrdup(input->text);
    sql_keep_transaction(changed);
    must(strlen(changed) == strlen(input->text));
    must(str_eq(changed, input->text) || strcasestr(input->text, "rollback") != NULL);
    free(changed);
}

static void fuzz_log_context(const struct fuzz_input *input)
{
    json_t *context = event_log_context(input->text);
    char *text = json_dumps(context, 0);
    must(text != NULL);
    free(text);
    json_decref(context);
}

static void fuzz_lists(const struct fuzz_input *input)
{
    struct sockaddr_storage peer = {.ss_family = AF_INET};
    unsigned types = 0;
    must_explain(event_types_parse(input->text, &types, &err));
    must((event_guest_types(input->text) & types) == 0);
    must(!list_names(input->text, "br0") || strstr(input->text, "br0") != NULL);
    must(!proxy_is_listed(input->text, &peer) || strpbrk(input->text, ".:") != NULL);
}

static void fuzz_instance_type(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    struct instance_size size;
    const char *types = fake_host_section("types");
    if (instance_type_size(input->text, types != NULL ? types : "", &size, input->arena, &err) == STATUS_OK) {
        must(size.cpus >= 0 && size.memory_gib >= 0);
    } else {
        must_tell(err);
    }
}

/* The parts become lines of an HTTP request. */
static void fuzz_operation_url(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    struct url_parts parts;
    if (read_url(input->text, &parts, &err) == STATUS_OK) {
        must(*parts.host != '\0' && *parts.port != '\0' && *parts.path == '/');
        must(strpbrk(parts.host, " \r\n") == NULL && strpbrk(parts.path, " \r\n") == NULL);
    } else {
        must_tell(err);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    /* seeds.py has the same order. */
    static fuzz_parser *const parsers[] = {
        fuzz_ceph_images,   fuzz_ceph_pool,       fuzz_zfs,        fuzz_zfs_clones,
        fuzz_disks,         fuzz_isolated_ranges, fuzz_raft_names, fuzz_watchdog_messages,
        fuzz_watchdog_scan, fuzz_pid_file,        fuzz_counters,   fuzz_inherited,
        fuzz_controllers,   fuzz_cpu_list,        fuzz_apparmor,   fuzz_device_records,
        fuzz_sql,           fuzz_log_context,     fuzz_lists,      fuzz_instance_type,
        fuzz_operation_url};
    return fake_host_run(parsers, countof(parsers), data, len);
}
