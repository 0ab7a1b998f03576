/* Starts a machine: describes it, lets covey-machine start QEMU paused, adds its CPUs and devices, and resumes it. */
#include "capture.h"
#include "cpu_model.h"
#include "guest.h"
#include "nic_features.h"
#include "proto/core/passing.h"
#include "proto/core/program.h"
#include "raw_keys.h"
#include "server/agent/devices/devices.h"
#include "server/agent/qemu/hardware/hardware.h"
#include "server/agent/qemu/state/layout.h"
#include "server/agent/qemu/state/machine_state.h"
#include "server/agent/qemu/state/state_file.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/system/acceleration.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "server/helpers/machine/description.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/raw_qemu.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define TIME_ZONE_PATH "/etc/localtime"

enum { LOG_BYTES_MAX = 1 << 20 };

static const char *path_in(const struct runtime_start *start, const char *directory, const char *name)
{
    return arena_printf(start->view->arena, "%s/%s", directory, name);
}

int machine__validate(struct host *host, const InstanceSpec *spec, struct error *err)
{
    json_t *limits = machine__describe_limits(host, spec, err);
    if (limits == NULL) {
        return (int)err->code;
    }
    json_decref(limits);
    if (hardware__validate(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return machine_apparmor__validate(host, spec, err);
}

/* ---- the description ---- */

static void add_basics(const struct runtime_start *start, struct qemu_plan *plan)
{
    const InstanceSpec *spec = start->view->spec;
    qemu__add_option(plan, "-name", "guest=%s,debug-threads=on", spec->name);
    qemu__add_option(plan, "-S", NULL);
    qemu__add_option(plan, "-nodefaults", NULL);
    qemu__add_option(plan, "-no-user-config", NULL);
    qemu__add_option(plan, "-display", "none");
    qemu__add_option(plan, "-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny");
    qemu__add_option(plan, "-accel", "%s", plan->emulated ? "tcg,tb-size=256" : "kvm");
    if (!plan->emulated) {
        qemu__add_device_node(plan, "/dev/kvm");
    }
    identity__configure(start, plan);
    qemu__add_option(plan, "-chardev", "socket,id=monitor,fd=%d", DESCRIPTION_MONITOR_FD);
    qemu__add_option(plan, "-mon", "chardev=monitor,mode=control");
    qemu__add_option(plan, "-serial", "chardev:console");
    qemu__add_mount(plan, path_in(start, start->directory, QEMU_CONFIG_SHARE), "/" QEMU_CONFIG_SHARE);
}

static bool is_enabled(const struct runtime_start *start, const char *key)
{
    return key_bool(&instance_keys, key, layout__key(start, key));
}

/* Without flash drives, QEMU runs its BIOS. *variables receives the number of a set of descriptors. */
static int add_firmware(const struct runtime_start *start, struct qemu_plan *plan, struct firmware *firmware,
                        int *variables, struct error *err)
{
    const bool secure_boot = is_enabled(start, "security.secureboot");
    *firmware = (struct firmware){0};
    if (is_enabled(start, "security.csm")) {
        return secure_boot ? error_set(err, STATUS_INVALID_ARGUMENT, "security.csm needs security.secureboot=false")
                           : STATUS_OK;
    }
    if (firmware__find("", secure_boot, start->view->arena, firmware, err) != STATUS_OK ||
        variables__prepare(firmware, start->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int code = qemu__add_file(plan, firmware->code, false);
    *variables = qemu__add_file(plan, path_in(start, start->volume, "rootfs/" MACHINE_NVRAM_NAME), true);
    qemu__add_option(plan, "-drive", "if=pflash,unit=0,format=raw,readonly=on,file=/dev/fdset/%d,file.locking=off",
                     code);
    qemu__add_option(plan, "-drive", "if=pflash,unit=1,format=raw,file=/dev/fdset/%d", *variables);
    return STATUS_OK;
}

/* Writes qemu.conf among the logs, where users can read it. */
static int write_board(const struct runtime_start *start, struct qemu_plan *plan, const struct board *board,
                       struct error *err)
{
    json_t *sections = board__describe(board);
    if (raw_keys__override_board(start, sections, err) != STATUS_OK) {
        json_decref(sections);
        return (int)err->code;
    }
    if (board->fills_functions) {
        board__fill_first_functions(sections);
    }
    const char *path = path_in(start, start->logs, "qemu.conf");
    char *text = raw_qemu_format(sections);
    int status = file_write_passing(path, text, strlen(text), 0644, err);
    if (status == STATUS_OK && chmod(path, 0644) < 0) {
        status = error_errno(err, errno, "Failed to set the mode of %s", path);
    }
    free(text);
    json_decref(sections);
    qemu__add_mount(plan, path, "/qemu.conf");
    qemu__add_option(plan, "-readconfig", "/qemu.conf");
    return status;
}

/* QEMU refuses a second port of the same name. */
static bool has_own_qemu_agent_port(const struct runtime_start *start)
{
    return strstr(raw_keys__get(start, "raw.qemu"), DESCRIPTION_QEMU_AGENT_PORT) != NULL ||
           strstr(raw_keys__get(start, "raw.qemu.conf"), DESCRIPTION_QEMU_AGENT_PORT) != NULL;
}

static int add_board(const struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    struct firmware firmware;
    struct machine_cpu cpu;
    int variables = 0;
    if (machine_cpu__choose(start, &cpu, err) != STATUS_OK ||
        add_firmware(start, plan, &firmware, &variables, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *facts = layout__choose_board(start, &firmware, plan->emulated, cpu.address_bits, err);
    if (facts == NULL) {
        return (int)err->code;
    }
    qemu__add_option(plan, "-cpu", "%s", cpu.option);
    json_object_update_new(
        facts, json_pack("{s:s, s:s, s:i}", "cpu", cpu.cpu, "version", cpu.version, "variables_set", variables));
    nic_features__configure(facts, start->arrival != NULL ? start->arrival->layout : NULL, plan);
    json_object_set_new(plan->description, "machine", facts);
    const struct board board = {.limits = facts,
                                .bounds = facts,
                                .firmware = &firmware,
                                .version = cpu.version,
                                .emulated = plan->emulated,
                                .fills_functions = json_is_true(json_object_get(facts, "fills_functions")),
                                .has_spice = json_is_true(json_object_get(facts, "spice")),
                                .has_virtio_vga = json_is_true(json_object_get(facts, "virtio_vga")),
                                .has_local_clock = str_eq(layout__key(start, "hardware.clock"), "localtime"),
                                .is_generic = identity__is_generic(start),
                                .disk_queues = json_integer_value(json_object_get(facts, "disk_queues")),
                                .generation = json_string_value(json_object_get(facts, "generation")),
                                .has_qemu_agent_port = layout__revision(start) > 0 && !has_own_qemu_agent_port(start)};
    if (board.has_local_clock && access(TIME_ZONE_PATH, R_OK) == 0) {
        qemu__add_mount(plan, TIME_ZONE_PATH, TIME_ZONE_PATH);
    }
    return write_board(start, plan, &board, err);
}

static int add_arrival(const struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    if (start->arrival == NULL) {
        return STATUS_OK;
    }
    qemu__add_option(plan, "-incoming", "defer");
    json_object_set_new(plan->description, "arrival",
                        json_pack("{s:b}", "booted", json_is_true(json_object_get(start->arrival->layout, "booted"))));
    return layout__check(start->arrival->layout, plan->emulated, err);
}

static int make_directories(const struct runtime_start *start, struct error *err)
{
    const char *share = path_in(start, start->directory, QEMU_CONFIG_SHARE);
    if (dir_make(start->directory, 0700, err) != STATUS_OK || dir_make(start->logs, 0700, err) != STATUS_OK ||
        dir_remove_all(share, err) != STATUS_OK || dir_make(share, 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The share is readable for QEMU's user, and may have secrets of the guest. */
    if (chmod(start->directory, 0700) < 0 || chmod(share, 0755) < 0) {
        return error_errno(err, errno, "Failed to set the mode of %s", start->directory);
    }
    return guest_agent__fill_share(share, err);
}

static int fill_plan(struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    const char *qemu = machine__find_qemu(err);
    if (qemu == NULL || acceleration_choose(&plan->emulated, err) != STATUS_OK ||
        make_directories(start, err) != STATUS_OK) {
        return (int)err->code;
    }
    qemu__add_option(plan, qemu, NULL);
    add_basics(start, plan);
    if (add_arrival(start, plan, err) != STATUS_OK || add_board(start, plan, err) != STATUS_OK ||
        machine_apparmor__load(start, plan, err) != STATUS_OK || hardware__configure(start, plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    guest_agent__configure(start, plan);
    return raw_keys__add_arguments(start, plan, err);
}

int machine__configure(struct runtime_start *start, struct error *err)
{
    struct qemu_plan plan = {.description = json_object()};
    json_object_set_new(plan.description, "directory", json_string(start->directory));
    json_object_set_new(plan.description, "logs", json_string(start->logs));
    int status = fill_plan(start, &plan, err);
    char *text = status == STATUS_OK ? json_dumps(plan.description, JSON_COMPACT) : NULL;
    if (text != NULL) {
        buf_puts(&start->config, text);
    } else if (status == STATUS_OK) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The machine's description contains text that is not UTF-8");
    }
    free(text);
    json_decref(plan.description);
    return status;
}

/* ---- the start ---- */

static int start_supervisor(struct runtime_start *start, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    const char *log = path_in(start, start->logs, DESCRIPTION_LOG);
    unlink(path_in(start, start->logs, DESCRIPTION_LOG ".1"));
    if (rename(log, path_in(start, start->logs, DESCRIPTION_LOG ".old")) < 0 && errno != ENOENT) {
        return error_errno(err, errno, "Failed to rotate " DESCRIPTION_LOG);
    }
    char *helper = qemu__helper(err);
    if (helper == NULL) {
        return (int)err->code;
    }
    const char *const argv[] = {helper, "start", start->directory, NULL};
    json_t *answer = NULL;
    const int status = host__program("covey-machine", argv, env, json_loads(start->config.data, 0, NULL),
                                     (struct process_limit){.timeout_ms = HELPER_START_MS_MAX}, &answer, err);
    start->pid = json_integer_value(json_object_get(answer, "pid"));
    json_decref(answer);
    free(helper);
    return status;
}

static int add_size(const struct runtime_start *start, struct error *err)
{
    const struct device_view *view = start->view;
    const json_t *layout = start->arrival != NULL ? start->arrival->layout : NULL;
    json_t *limits = machine__describe_limits(view->host, view->spec, err);
    if (limits == NULL) {
        return (int)err->code;
    }
    json_object_set(limits, "cpus", json_object_get(layout, "cpus")); /* ignores a missing value */
    const int status = machine__add_cpus(view->host, view->key, limits, err);
    json_decref(limits);
    if (status != STATUS_OK || layout == NULL) {
        return status;
    }
    return machine__add_modules(view->host, view->key, layout, err);
}

/* The reset makes QEMU build the boot order and the ACPI tables again, with the CPUs and devices that were added. */
static int complete_and_run(struct runtime_start *start, struct error *err)
{
    struct host *host = start->view->host;
    const char *key = start->view->key;
    if (add_size(start, err) != STATUS_OK || hardware__plug(host, key, err) != STATUS_OK ||
        state_file__begin_run(start, err) != STATUS_OK ||
        machine_capture__begin_run(host, key, start->view->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("start:machine-paused");
    if (start->arrival != NULL) {
        return start->arrival->load(start, start->arrival->ud, err);
    }
    if (qemu__qmp(host, key, "system_reset", NULL, -1, NULL, err) != STATUS_OK ||
        qemu__qmp(host, key, "cont", NULL, -1, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    machine_state__announce(&(struct part_owner){host, key, 0});
    return STATUS_OK;
}

void machine__explain_exit(const char *logs, const char *failure, struct error *err)
{
    struct buf log = {0};
    char *path = xasprintf("%s/" DESCRIPTION_LOG, logs);
    file_read(path, LOG_BYTES_MAX, &log, ERROR_IGNORED);
    free(path);
    char cause[PROGRAM_CAUSE_BYTES];
    program_cause(log.data, cause);
    error_set(err, STATUS_FAILED_PRECONDITION, "%s: %s", failure, *cause != '\0' ? cause : "it gave no reason");
    buf_free(&log);
}

int machine__start(struct runtime_start *start, struct error *err)
{
    struct host *host = start->view->host;
    const int status = start_supervisor(start, err);
    if (status == STATUS_ALREADY_EXISTS) { /* an earlier daemon has started it */
        start->may_run = true;
        err->code = STATUS_FAILED_PRECONDITION;
        return (int)err->code;
    }
    if (status == STATUS_OK && complete_and_run(start, err) == STATUS_OK) {
        return STATUS_OK;
    }
    const bool exited =
        status == STATUS_OK && machine__status(host, start->view->key, NULL, ERROR_IGNORED) != STATUS_OK;
    start->pid = 0;
    start->may_run = machine__kill(host, start->view->key, ERROR_IGNORED) != STATUS_OK;
    if (exited) {
        machine__explain_exit(start->logs, "QEMU failed to start", err);
    }
    raw_keys__explain(start, err);
    return (int)err->code;
}
