/* The checks of the guests, in three phases: each guest alone, in parallel; traffic between guests, in parallel; and
 * the moves, one at a time, so that every guest has a settled peer and no member holds more than two machines. */
#include "selftest.h"

#include "covey/v1/image.pb-c.h"
#include "proto/core/cleanup.h"
#include "server/model/machines/machine_cpu.h"
#include <string.h>

#define ROOT_SIZE "512MiB"
#define DATA_FILE "/selftest.data"
#define SNAPSHOT "selftest"

enum {
    THREADS_MAX = 16,
    NETWORK_SHARE = 5, /* a network check waits for this fraction of a step's time */
    CONSOLE_BYTES_MAX = 1 << 20,
    CONSOLE_BYTES_SHOWN = 600,
};

#define READ_BOOT_ID "cat /proc/sys/kernel/random/boot_id"

static const char describe_firmware[] =
    "mode=BIOS\n"
    "if [ -d /sys/firmware/efi ]; then\n"
    "  vars=/sys/firmware/efi/efivars\n"
    "  { modprobe efivarfs; mount -t efivarfs none $vars; } 2>/dev/null || true\n"
    "  case $(od -An -tx1 -j4 $vars/SecureBoot-* 2>/dev/null) in\n"
    "    *01) mode='UEFI with Secure Boot' ;; *00) mode='UEFI without Secure Boot' ;; *) mode=UEFI ;;\n"
    "  esac\n"
    "fi\n"
    "cd /sys/class/dmi/id\n"
    "echo \"$mode ($(cat bios_vendor) $(cat bios_version)), Linux $(uname -r)\"";

/* The checksum comes from the pipe, not from the disk. */
static const char write_data[] = "head -c 4194304 /dev/urandom | tee " DATA_FILE " | sha256sum\n"
                                 "dd if=/dev/null of=" DATA_FILE " conv=notrunc,fsync 2>/dev/null ||\n"
                                 "  { echo 'the data cannot be flushed to the disk' >&2; exit 1; }";

static const char read_data[] = "[ \"$1\" != machine ] || echo 3 >/proc/sys/vm/drop_caches\n"
                                "sha256sum <" DATA_FILE;

static const char find_address[] = "ip -4 -o addr show eth0 | awk -F '[ /]+' '{print $4; exit}' | grep . ||\n"
                                   "  { echo 'no IPv4 address from DHCP' >&2; exit 1; }";

static const char ping_address[] =
    "mtu=$(cat /sys/class/net/eth0/mtu)\n"
    "ping -c 1 -W 2 \"$1\" >/dev/null 2>&1 || { echo 'no answer to a ping' >&2; exit 1; }\n"
    "ping -c 1 -W 2 -s $((mtu - 28)) \"$1\" >/dev/null 2>&1 ||\n"
    "  { echo \"small packets arrive, but those of $mtu bytes do not\" >&2; exit 1; }\n"
    "echo $mtu";

static const char resolve_name[] = "set -- $1\n"
                                   "nslookup -type=a \"$1\" 2>&1 | grep -qwF \"$2\" ||\n"
                                   "  { echo \"DNS does not resolve $1 to the guest's address\" >&2; exit 1; }";

static json_t *request_for(const struct selftest_guest *guest)
{
    return json_pack("{s:s, s:s}", "name", guest->name, "project", guest->test->project);
}

/* Consumes `more`. */
static json_t *request_with(const struct selftest_guest *guest, json_t *more)
{
    json_t *request = request_for(guest);
    json_object_update(request, more);
    json_decref(more);
    return request;
}

static int get_instance(const struct selftest_guest *guest, json_t **out, struct error *err)
{
    return client_call(guest->test->client, "Instances/GetInstance", request_for(guest), out, err);
}

/* Repeats a script until it succeeds, for the time of a network check. */
static int await_script(struct selftest_guest *guest, const char *script, const char *argument, const char **output,
                        struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + guest->test->step_ms / NETWORK_SHARE;
    int status = STATUS_OK;
    do {
        status = selftest__run_script(guest, script, argument, output, err);
    } while (status != STATUS_OK && selftest__pause(deadline_ms));
    return status;
}

/* ---- boot ---- */

static json_t *creation_request(const struct selftest_guest *guest, json_t *source)
{
    const struct selftest *test = guest->test;
    const bool is_machine = guest->kind == GUEST_MACHINE;
    /* The default size would be reserved in a thick pool, and mirrored in a live move. */
    const bool needs_size = is_machine || str_eq(test->pool_driver, "lvm");
    json_t *devices = json_pack("{s:{s:s, s:s, s:s, s:s*}}", "root", "type", "disk", "path", "/", "pool", test->pool,
                                "size", needs_size ? ROOT_SIZE : NULL);
    if (test->network.nic != NULL) {
        json_object_set_new(devices, "eth0", json_deep_copy(test->network.nic));
    }
    return request_with(guest, json_pack("{s:s, s:s, s:{s:s, s:s}, s:o, s:o}", "target",
                                         test->clustered ? guest->home->name : "", "type",
                                         is_machine ? "virtual-machine" : "container", "config", SELFTEST_MARK,
                                         test->id, "boot.autostart", "false", "devices", devices, "source", source));
}

/* Waits until the guest runs commands, and reads its boot ID. */
static int await_guest(struct selftest_guest *guest, const char **boot_id, struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + guest->test->step_ms;
    while (selftest__run_script(guest, READ_BOOT_ID, "", boot_id, err) != STATUS_OK) {
        AUTO(selftest__release_json) json_t *instance = NULL;
        if (get_instance(guest, &instance, ERROR_IGNORED) == STATUS_OK &&
            str_eq(json_text(instance, "status"), "Stopped")) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "the guest has stopped");
        }
        if (!selftest__pause(deadline_ms)) {
            return error_prefix(err, "the guest runs no command after %lld s",
                                (long long)(guest->test->step_ms / 1000));
        }
    }
    return STATUS_OK;
}

/* Returns the end of the guest's console as printable ASCII, or "". */
static const char *read_console(struct selftest_guest *guest)
{
    const struct selftest *test = guest->test;
    AUTO(buf_free) struct buf text = {0};
    struct covey_stream *stream = NULL;
    ProtobufCMessage *message = NULL;
    if (client_stream_open(test->client, "Instances/GetInstanceConsoleLog", request_for(guest), test->step_ms, &stream,
                           ERROR_IGNORED) != STATUS_OK) {
        return "";
    }
    while (text.len < CONSOLE_BYTES_MAX && client_stream_receive(stream, &message, ERROR_IGNORED) == STATUS_OK) {
        const ProtobufCBinaryData *part = &((const Covey__V1__ExportImageResponse *)message)->data;
        for (size_t i = 0; i < part->len; i++) {
            if (part->data[i] == '\n' || (part->data[i] >= ' ' && part->data[i] <= '~')) {
                buf_add(&text, &part->data[i], 1);
            }
        }
    }
    covey_stream_free(stream);
    while (text.len > 0 && text.data[text.len - 1] == '\n') {
        text.data[--text.len] = '\0';
    }
    const size_t skipped = text.len > CONSOLE_BYTES_SHOWN ? text.len - CONSOLE_BYTES_SHOWN : 0;
    return text.len > 0 ? arena_printf(&guest->arena, "\nThe console ends with:\n%s", text.data + skipped) : "";
}

static int describe_machine(struct selftest_guest *guest, const char **detail, struct error *err)
{
    AUTO(selftest__release_json) json_t *instance = NULL;
    const char *firmware = NULL;
    if (get_instance(guest, &instance, err) != STATUS_OK ||
        selftest__run_script(guest, describe_firmware, "", &firmware, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *config = json_object_get(instance, "config");
    guest->cpu = arena_strdup(&guest->arena, json_text(config, MACHINE_CPU_KEY));
    *detail = arena_printf(&guest->arena, "%s, %s, accelerator %.*s", firmware, json_text(config, MACHINE_VERSION_KEY),
                           (int)strcspn(guest->cpu, ","), guest->cpu);
    return STATUS_OK;
}

static void check_boot(struct selftest_guest *guest)
{
    const struct selftest *test = guest->test;
    json_t *source = json_pack("{s:s, s:s}", "type", "image", "fingerprint", test->images[guest->kind].fingerprint);
    struct error err = ERROR_INIT;
    const char *detail = "runs commands";
    if (selftest__operate(test, "Instances/CreateInstance", creation_request(guest, source), true, &err) != STATUS_OK) {
        selftest__record(guest, CHECK_BOOT, OUTCOME_FAILED, err.text);
        return;
    }
    if (selftest__operate(test, "Instances/UpdateInstanceState",
                          request_with(guest, json_pack("{s:s}", "action", "start")), true, &err) != STATUS_OK ||
        await_guest(guest, &guest->boot_id, &err) != STATUS_OK ||
        (guest->kind == GUEST_MACHINE && describe_machine(guest, &detail, &err) != STATUS_OK)) {
        selftest__record(guest, CHECK_BOOT, OUTCOME_FAILED,
                         arena_printf(&guest->arena, "%s%s", err.text, read_console(guest)));
        return;
    }
    guest->location = guest->home;
    selftest__record(guest, CHECK_BOOT, OUTCOME_PASSED, detail);
}

/* ---- storage ---- */

static int verify_data(struct selftest_guest *guest, const char *expected, struct error *err)
{
    const char *found = NULL;
    const int status = selftest__run_script(guest, read_data, selftest__kind_names[guest->kind], &found, err);
    if (status != STATUS_OK) {
        return error_prefix(err, "the data cannot be read");
    }
    return str_eq(found, expected) ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "the data has changed");
}

/* A restore restarts the guest, which only a container does quickly. */
static int restore_snapshot(struct selftest_guest *guest, const char *expected, struct error *err)
{
    const char *output = NULL;
    if (selftest__run_script(guest, "echo changed >" DATA_FILE, "", &output, err) != STATUS_OK) {
        return (int)err->code;
    }
    guest->location = NULL;
    if (selftest__operate(guest->test, "Instances/UpdateInstance",
                          request_with(guest, json_pack("{s:s}", "restore", SNAPSHOT)), true, err) != STATUS_OK ||
        await_guest(guest, &guest->boot_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    guest->location = guest->home;
    return verify_data(guest, expected, err);
}

static int exercise_storage(struct selftest_guest *guest, struct error *err)
{
    const struct selftest *test = guest->test;
    const char *checksum = NULL;
    if (selftest__run_script(guest, write_data, "", &checksum, err) != STATUS_OK ||
        verify_data(guest, checksum, err) != STATUS_OK) {
        return error_prefix(err, "writing 4 MiB");
    }
    json_t *snapshot =
        json_pack("{s:s, s:s, s:s}", "instance", guest->name, "project", test->project, "name", SNAPSHOT);
    if (selftest__operate(test, "Instances/CreateInstanceSnapshot", snapshot, true, err) != STATUS_OK) {
        return error_prefix(err, "taking a snapshot");
    }
    if (guest->kind == GUEST_CONTAINER && restore_snapshot(guest, checksum, err) != STATUS_OK) {
        return error_prefix(err, "restoring a snapshot");
    }
    guest->checksum = checksum;
    return STATUS_OK;
}

static void check_storage(struct selftest_guest *guest)
{
    struct error err = ERROR_INIT;
    if (exercise_storage(guest, &err) != STATUS_OK) {
        selftest__record(guest, CHECK_STORAGE, OUTCOME_FAILED, err.text);
        return;
    }
    selftest__record(guest, CHECK_STORAGE, OUTCOME_PASSED,
                     guest->kind == GUEST_CONTAINER ? "wrote and read data; took and restored a snapshot"
                                                    : "wrote and read data; took a snapshot");
}

/* ---- network ---- */

/* NOT_FOUND means that the guest has no address. */
static int exercise_network(struct selftest_guest *guest, const char **detail, struct error *err)
{
    const struct selftest_network *network = &guest->test->network;
    const bool pings = network->gateway != NULL && !network->has_acls;
    const char *address = NULL, *output = NULL;
    guest->address = NULL;
    if (await_script(guest, find_address, "", &address, err) != STATUS_OK) {
        err->code = STATUS_NOT_FOUND;
        return STATUS_NOT_FOUND;
    }
    if (pings && await_script(guest, ping_address, network->gateway, &output, err) != STATUS_OK) {
        return error_prefix(err, "the gateway");
    }
    if (network->domain != NULL &&
        await_script(guest, resolve_name,
                     arena_printf(&guest->arena, "%s.%s %s", guest->name, network->domain, address), &output,
                     err) != STATUS_OK) {
        return (int)err->code;
    }
    guest->address = address;
    *detail = arena_printf(&guest->arena, "DHCP%s%s", pings ? ", gateway" : "", network->domain != NULL ? ", DNS" : "");
    return STATUS_OK;
}

static void check_network(struct selftest_guest *guest)
{
    const struct selftest_network *network = &guest->test->network;
    struct error err = ERROR_INIT;
    const char *detail = NULL;
    if (network->nic == NULL) {
        selftest__record(guest, CHECK_NETWORK, OUTCOME_NOT_CHECKED, network->description);
        return;
    }
    const int status = exercise_network(guest, &detail, &err);
    if (status == STATUS_NOT_FOUND && network->gateway == NULL) {
        selftest__record(guest, CHECK_NETWORK, OUTCOME_NOT_CHECKED,
                         arena_printf(&guest->arena, "%s, which covey does not provide in this network", err.text));
        return;
    }
    selftest__record(guest, CHECK_NETWORK, status == STATUS_OK ? OUTCOME_PASSED : OUTCOME_FAILED,
                     status == STATUS_OK ? detail : err.text);
}

/* Prefers the next guest on another member, if the network spans the members. */
static const struct selftest_guest *find_peer(const struct selftest_guest *guest)
{
    const struct selftest *test = guest->test;
    const struct selftest_guest *neighbor = NULL;
    for (size_t i = 1; i < test->guest_count; i++) {
        const struct selftest_guest *peer = &test->guests[((size_t)(guest - test->guests) + i) % test->guest_count];
        if (peer->location == NULL || peer->address == NULL) {
            continue;
        }
        if (peer->location == guest->location) {
            neighbor = peer;
        } else if (test->network.spans_members) {
            return peer;
        }
    }
    return neighbor;
}

static int reach_peer(struct selftest_guest *guest, const struct selftest_guest *peer, const char **detail,
                      struct error *err)
{
    const char *mtu = NULL;
    const char *name =
        arena_printf(&guest->arena, "the %s on %s", selftest__kind_names[peer->kind], peer->location->name);
    if (await_script(guest, ping_address, peer->address, &mtu, err) != STATUS_OK) {
        return error_prefix(err, "%s", name);
    }
    *detail = arena_printf(&guest->arena, "packets of %s bytes reach %s", mtu, name);
    return STATUS_OK;
}

static void check_traffic(struct selftest_guest *guest)
{
    struct error err = ERROR_INIT;
    const char *detail = NULL;
    if (guest->location == NULL) {
        return;
    }
    const struct selftest_guest *peer = find_peer(guest);
    if (guest->address == NULL) {
        selftest__record(guest, CHECK_TRAFFIC, OUTCOME_NOT_CHECKED, "the network check has not passed");
    } else if (guest->test->network.has_acls) {
        selftest__record(guest, CHECK_TRAFFIC, OUTCOME_NOT_CHECKED, "the network's ACLs may forbid pings");
    } else if (peer == NULL) {
        selftest__record(guest, CHECK_TRAFFIC, OUTCOME_NOT_CHECKED, "no other guest is in the same network");
    } else if (reach_peer(guest, peer, &detail, &err) != STATUS_OK) {
        selftest__record(guest, CHECK_TRAFFIC, OUTCOME_FAILED, err.text);
    } else {
        selftest__record(guest, CHECK_TRAFFIC, OUTCOME_PASSED, detail);
    }
}

/* ---- moves ---- */

/* Returns the guest of the same kind on the next member that can take this one, or NULL. */
static const struct selftest_guest *find_counterpart(const struct selftest_guest *guest)
{
    const struct selftest *test = guest->test;
    for (size_t i = GUEST_KINDS; i < test->guest_count; i += GUEST_KINDS) {
        const struct selftest_guest *other = &test->guests[((size_t)(guest - test->guests) + i) % test->guest_count];
        if (other->results[CHECK_BOOT].outcome == OUTCOME_PASSED &&
            (guest->kind == GUEST_CONTAINER || machine_cpus_alike(guest->cpu, other->cpu))) {
            return other;
        }
    }
    return NULL;
}

static int move_guest(struct selftest_guest *guest, const struct selftest_member *target, struct error *err)
{
    AUTO(selftest__release_json) json_t *instance = NULL;
    const bool live = guest->kind == GUEST_MACHINE;
    const char *boot_id = NULL;
    json_t *request = json_pack("{s:s, s:s, s:b, s:s, s:b}", "old_name", guest->name, "project", guest->test->project,
                                "migration", true, "target", target->name, "live", live);
    guest->location = NULL;
    if (selftest__operate(guest->test, "Instances/RenameInstance", request, true, err) != STATUS_OK ||
        get_instance(guest, &instance, err) != STATUS_OK || await_guest(guest, &boot_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(json_text(instance, "location"), target->name)) {
        return error_set(err, STATUS_INTERNAL, "the guest is on %s", json_text(instance, "location"));
    }
    if (live && !str_eq(boot_id, guest->boot_id)) {
        return error_set(err, STATUS_INTERNAL, "the guest has rebooted");
    }
    guest->location = target;
    return STATUS_OK;
}

/* Repeats the checks that have passed before the move. The network is left out if it has failed on the target too. */
static int check_arrival(struct selftest_guest *guest, const struct selftest_guest *counterpart, struct buf *detail,
                         struct error *err)
{
    const bool has_network = guest->address != NULL && counterpart->results[CHECK_NETWORK].outcome == OUTCOME_PASSED;
    const char *ignored = NULL;
    guest->address = NULL;
    if (guest->checksum != NULL) {
        if (verify_data(guest, guest->checksum, err) != STATUS_OK) {
            return (int)err->code;
        }
        buf_puts(detail, "; data intact");
    }
    if (!has_network) {
        return STATUS_OK;
    }
    const struct selftest_guest *peer =
        guest->results[CHECK_TRAFFIC].outcome == OUTCOME_PASSED ? find_peer(guest) : NULL;
    if (exercise_network(guest, &ignored, err) != STATUS_OK ||
        (peer != NULL && reach_peer(guest, peer, &ignored, err) != STATUS_OK)) {
        return (int)err->code;
    }
    buf_puts(detail, "; network works");
    return STATUS_OK;
}

static void check_move(struct selftest_guest *guest)
{
    AUTO(buf_free) struct buf detail = {0};
    struct error err = ERROR_INIT;
    if (guest->location == NULL) {
        return;
    }
    const bool live = guest->kind == GUEST_MACHINE;
    const struct selftest_guest *counterpart = find_counterpart(guest);
    if (counterpart == NULL) {
        const char *reason = live ? "no other member has booted a machine with the same accelerator and CPU vendor"
                                  : "no other member has booted a container";
        selftest__record(guest, CHECK_MOVE, OUTCOME_NOT_CHECKED,
                         guest->test->member_count > 1 ? reason : "there is no other member");
        return;
    }
    buf_printf(&detail, "%s to %s", live ? "live" : "with a restart", counterpart->home->name);
    if (move_guest(guest, counterpart->home, &err) != STATUS_OK) {
        buf_printf(&detail, ": %s", err.text);
    } else if (check_arrival(guest, counterpart, &detail, &err) != STATUS_OK) {
        buf_printf(&detail, "; after the move: %s", err.text);
    } else {
        selftest__record(guest, CHECK_MOVE, OUTCOME_PASSED, detail.data);
        return;
    }
    selftest__record(guest, CHECK_MOVE, OUTCOME_FAILED, detail.data);
}

/* ---- phases ---- */

static void check_alone(struct selftest_guest *guest)
{
    if (guest->results[CHECK_BOOT].detail != NULL) {
        return;
    }
    check_boot(guest);
    if (guest->location != NULL && selftest__interruption() == 0) {
        check_storage(guest);
    }
    if (guest->location != NULL && selftest__interruption() == 0) {
        check_network(guest);
    }
}

struct phase {
    struct selftest *test;
    void (*check)(struct selftest_guest *guest);
    atomic_size_t next;
};

static void *work_on_phase(void *ud)
{
    struct phase *phase = ud;
    while (selftest__interruption() == 0) {
        const size_t index = atomic_fetch_add(&phase->next, 1);
        if (index >= phase->test->guest_count) {
            break;
        }
        phase->check(&phase->test->guests[index]);
    }
    return NULL;
}

static void run_phase(struct selftest *test, void (*check)(struct selftest_guest *guest), size_t thread_count)
{
    struct phase phase = {.test = test, .check = check};
    struct thread_group threads = THREAD_GROUP_INIT;
    for (size_t i = 1; i < thread_count && i < test->guest_count; i++) {
        (void)thread_group_start(&threads, "selftest", 0, work_on_phase, &phase); /* this thread does the rest */
    }
    work_on_phase(&phase);
    thread_group_join(&threads, -1);
}

void selftest__check_guests(struct selftest *test)
{
    run_phase(test, check_alone, THREADS_MAX);
    run_phase(test, check_traffic, THREADS_MAX);
    run_phase(test, check_move, 1);
}
