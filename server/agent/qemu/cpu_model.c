/* See cpu_model.h. */
#include "cpu_model.h"

#include "machine.h"
#include "proto/core/program.h"
#include "server/agent/devices/devices.h"
#include "server/agent/qemu/state/layout.h"
#include "server/agent/system/acceleration.h"
#include "server/agent/system/step.h"
#include "server/model/keys/key_table.h"
#include <pthread.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define VERSION_PREFIX "pc-q35-"

enum { PROBE_MS_MAX = 20 * 1000, PROBE_BYTES_MAX = 1 << 20, CPUINFO_LINE_BYTES = 256, EMULATED_ADDRESS_BITS = 40 };

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    char *hidden_flags;
    uint64_t salt; /* of this process, because a reboot can change the CPU, its microcode and KVM */
} settings = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct {
    pthread_mutex_t lock; /* protects the other fields; held while QEMU runs */
    uint64_t stamp;
    char cpu[MACHINE_CPU_BYTES_MAX], versions[MACHINE_CPU_BYTES_MAX];
    char hidden_flags[MACHINE_CPU_BYTES_MAX]; /* those that the CPU has; QEMU would refuse an unknown name */
} known = {.lock = PTHREAD_MUTEX_INITIALIZER};

void machine_cpu_hide_flags(const char *flags)
{
    pthread_mutex_lock(&settings.lock);
    free(settings.hidden_flags);
    settings.hidden_flags = xstrdup(flags != NULL ? flags : "");
    settings.salt = (uint64_t)time_unix_ns();
    pthread_mutex_unlock(&settings.lock);
}

uint64_t machine_cpu_stamp(void)
{
    const char *qemu = machine__find_qemu(ERROR_IGNORED);
    bool emulated = false;
    struct stat st;
    if (qemu == NULL || stat(qemu, &st) < 0 || acceleration_choose(&emulated, ERROR_IGNORED) != STATUS_OK) {
        return 0;
    }
    /* Reloading KVM's module, perhaps with another nested=, creates its device again. */
    struct stat device;
    const uint64_t kvm = !emulated && stat("/dev/kvm", &device) == 0 ? device.st_ino : 0;
    pthread_mutex_lock(&settings.lock);
    const uint64_t sum = settings.salt + st.st_ino + (uint64_t)st.st_ctime + kvm;
    pthread_mutex_unlock(&settings.lock);
    return sum << 2 | (emulated ? 3U : 1U);
}

/* ---- asking QEMU ---- */

/* Returns the result of the command with this ID, which the caller releases, or NULL. */
static json_t *find_result(const char *output, const char *id)
{
    json_t *result = NULL;
    for (const char *line = output; line != NULL && result == NULL; line = strchr(line + 1, '\n')) {
        json_t *message = json_loads(line, JSON_DISABLE_EOF_CHECK, NULL);
        if (str_eq(part_text(message, "id"), id)) {
            result = json_incref(json_object_get(message, "return"));
        }
        json_decref(message);
    }
    return result;
}

static long host_address_bits(void)
{
    static const char label[] = "address sizes";
    char line[CPUINFO_LINE_BYTES];
    long bits = 0;
    FILE *file = fopen("/proc/cpuinfo", "re");
    while (file != NULL && bits == 0 && fgets(line, sizeof line, file) != NULL) {
        bits = str_prefix(line, label) ? strtol(line + strcspn(line, "0123456789"), NULL, 10) : 0;
    }
    if (file != NULL) {
        (void)fclose(file);
    }
    return bits > 0 ? bits : EMULATED_ADDRESS_BITS;
}

static int compare_texts(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static int compare_newest_first(const void *a, const void *b)
{
    return strverscmp(*(const char *const *)b, *(const char *const *)a);
}

static const char *join_sorted(const char **words, size_t count, int (*compare)(const void *, const void *),
                               struct arena *arena)
{
    struct buf list = {0};
    qsort((void *)words, count, sizeof *words, compare);
    for (size_t i = 0; i < count; i++) {
        buf_printf(&list, "%s%s", i > 0 ? "," : "", words[i]);
    }
    const char *text = arena_strdup(arena, count > 0 ? list.data : "");
    buf_free(&list);
    return text;
}

/* Five-level paging is expensive. With fast string instructions, guests copy and clear memory by bytes, which QEMU
 * emulates one at a time. */
static bool slows_emulation(const char *flag)
{
    return str_eq(flag, "la57") || str_eq(flag, "erms") || str_eq(flag, "fsrm");
}

static const char *list_flags(json_t *properties, bool emulated, struct arena *arena)
{
    const char **flags = (const char **)arena_alloc(arena, (json_object_size(properties) + 1) * sizeof *flags);
    const char *name = NULL;
    const json_t *value = NULL;
    size_t count = 0;
    json_object_foreach(properties, name, value)
    {
        if (json_is_true(value) && !(emulated && slows_emulation(name))) {
            flags[count++] = name;
        }
    }
    return join_sorted(flags, count, compare_texts, arena);
}

/* Returns the address bits and the flags that vm.cpu.hidden_flags leaves. The caller holds the lock of `known`. */
static const char *list_shown(json_t *properties, bool emulated, struct arena *arena)
{
    pthread_mutex_lock(&settings.lock);
    const char *hidden = arena_strdup(arena, settings.hidden_flags != NULL ? settings.hidden_flags : "");
    pthread_mutex_unlock(&settings.lock);
    const char *all = list_flags(properties, emulated, arena), *shown = machine_list_without(all, hidden, arena);
    snprintf(known.hidden_flags, sizeof known.hidden_flags, "%s", machine_list_without(all, shown, arena));
    const long bits = emulated ? EMULATED_ADDRESS_BITS : host_address_bits(), wanted = machine_cpu_address_bits(hidden);
    return arena_printf(arena, "phys-bits=%ld,%s", wanted > 0 && wanted < bits ? wanted : bits, shown);
}

static const char *describe_cpu(json_t *properties, bool emulated, struct arena *arena)
{
    static const char *const numbers[] = {"family", "model", "stepping", "min-level", "min-xlevel"};
    const char *vendor = part_text(properties, "vendor"), *text = emulated ? "tcg" : "kvm";
    if (machine_list_valid(vendor)) { /* a few have spaces; QEMU then uses the host's */
        text = arena_printf(arena, "%s,vendor=%s", text, vendor);
    }
    for (size_t i = 0; i < countof(numbers); i++) {
        text = arena_printf(arena, "%s,%s=%lld", text, numbers[i],
                            (long long)json_integer_value(json_object_get(properties, numbers[i])));
    }
    return arena_printf(arena, "%s,%s", text, list_shown(properties, emulated, arena));
}

static const char *list_versions(const json_t *machines, struct arena *arena)
{
    const char **names = (const char **)arena_alloc(arena, (json_array_size(machines) + 1) * sizeof *names);
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(machines); i++) {
        const char *name = part_text(json_array_get(machines, i), "name");
        if (str_prefix(name, VERSION_PREFIX) && strpbrk(name + strlen(VERSION_PREFIX), "0123456789") != NULL) {
            names[count++] = name;
        }
    }
    return join_sorted(names, count, compare_newest_first, arena);
}

struct description {
    bool emulated;
    json_t *machines, *properties; /* the latter of the CPU */
};

static void clear_description(struct description *description)
{
    json_decref(description->machines);
    json_decref(description->properties);
}

/* `model` is a plain word, or NULL for all that this host has. Clear *out after a failure too. */
static int ask_qemu(const char *model, struct arena *arena, struct description *out, struct error *err)
{
    const char *qemu = machine__find_qemu(err);
    *out = (struct description){0};
    if (qemu == NULL || acceleration_choose(&out->emulated, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *accelerator = out->emulated ? "tcg" : "kvm", *own = out->emulated ? "max" : "host";
    const char *const argv[] = {qemu,       "-machine", "none", "-accel", accelerator, "-nodefaults", "-no-user-config",
                                "-display", "none",     "-qmp", "stdio",  NULL};
    const char *input = arena_printf(arena,
                                     "{'execute':'qmp_capabilities'}{'execute':'query-machines','id':'machines'}"
                                     "{'execute':'query-cpu-model-expansion','id':'cpu',"
                                     "'arguments':{'type':'static','model':{'name':'%s'}}}{'execute':'quit'}\n",
                                     model != NULL ? model : own);
    struct process_result result = {0};
    if (process_run(argv, NULL, input, PROBE_BYTES_MAX, (int64_t)PROBE_MS_MAX * host_patience, &result, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    json_t *cpu = find_result(result.out.data, "cpu");
    out->machines = find_result(result.out.data, "machines");
    out->properties = json_incref(json_object_get(json_object_get(cpu, "model"), "props"));
    json_decref(cpu);
    char cause[PROGRAM_CAUSE_BYTES];
    int status = STATUS_OK;
    if (out->properties == NULL && out->machines != NULL && model != NULL) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "This member's QEMU has no CPU model \"%s\", which is the baseline of the machine's cluster "
                           "group. `qemu-system-x86_64 -cpu help` lists the models",
                           model);
    } else if (out->properties == NULL) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "QEMU did not describe its CPU: %s",
                           program_cause(result.err.data, cause));
    }
    process_result_free(&result);
    return status;
}

static int probe(struct arena *arena, struct machine_model *out, struct error *err)
{
    struct description found;
    int status = ask_qemu(NULL, arena, &found, err);
    if (status == STATUS_OK) {
        out->cpu = describe_cpu(found.properties, found.emulated, arena);
        out->versions = list_versions(found.machines, arena);
        if (!machine_list_valid(out->cpu) || !machine_list_valid(out->versions)) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "QEMU did not describe its CPU and machine versions");
        }
    }
    clear_description(&found);
    return status;
}

int machine_cpu__describe_host(struct arena *arena, struct machine_model *out, uint64_t *stamp, struct error *err)
{
    int status = STATUS_OK;
    pthread_mutex_lock(&known.lock);
    *stamp = machine_cpu_stamp();
    if (*stamp != 0 && *stamp == known.stamp) {
        *out = (struct machine_model){arena_strdup(arena, known.cpu), arena_strdup(arena, known.versions)};
    } else {
        status = probe(arena, out, err);
        known.stamp = status == STATUS_OK ? *stamp : 0;
        snprintf(known.cpu, sizeof known.cpu, "%s", status == STATUS_OK ? out->cpu : "");
        snprintf(known.versions, sizeof known.versions, "%s", status == STATUS_OK ? out->versions : "");
    }
    pthread_mutex_unlock(&known.lock);
    return status;
}

/* ---- one machine ---- */

static const char *list_hidden_flags(struct arena *arena)
{
    pthread_mutex_lock(&known.lock);
    const char *flags = arena_strdup(arena, known.hidden_flags);
    pthread_mutex_unlock(&known.lock);
    return flags;
}

static bool allows_nesting(const InstanceSpec *spec)
{
    return str_empty(config__get(spec, "security.nesting")) || config__bool(spec, "security.nesting");
}

static int apply_group(const InstanceSpec *spec, struct arena *arena, const char **cpu, struct error *err)
{
    const char *model = config__get(spec, MACHINE_GROUP_BASELINE_KEY), *baseline = NULL;
    const char *changes = config__get(spec, MACHINE_GROUP_FLAGS_KEY);
    if (machine_list_valid(model)) {
        struct description found;
        const int status = ask_qemu(model, arena, &found, err);
        baseline = list_flags(found.properties, found.emulated, arena);
        clear_description(&found);
        if (status != STATUS_OK) {
            return status;
        }
    }
    if (baseline != NULL || changes != NULL) {
        *cpu = machine_cpu_restrict(*cpu, baseline, changes != NULL ? changes : "", arena);
    }
    return STATUS_OK;
}

static int choose_for_boot(const struct runtime_start *start, struct machine_model *out, struct error *err)
{
    const InstanceSpec *spec = start->view->spec;
    struct arena *arena = start->view->arena;
    const struct machine_model others = {config__get(spec, MACHINE_COMMON_CPU_KEY),
                                         config__get(spec, MACHINE_COMMON_VERSIONS_KEY)};
    uint64_t stamp = 0;
    if (machine_cpu__describe_host(arena, out, &stamp, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (machine_list_valid(others.cpu) && machine_list_valid(others.versions) &&
        machine_cpus_alike(out->cpu, others.cpu)) {
        *out = machine_model_intersect(*out, others, arena);
    }
    if (apply_group(spec, arena, &out->cpu, err) != STATUS_OK) {
        return (int)err->code;
    }
    devices__decide(start->view, "vm", "cpu_limits", config__get(spec, MACHINE_COMMON_LIMITS_KEY));
    out->cpu =
        machine_cpu_with_family(allows_nesting(spec) ? out->cpu : machine_cpu_without_nesting(out->cpu, arena), arena);
    out->versions = arena_printf(arena, "%.*s", (int)strcspn(out->versions, ","), out->versions);
    return STATUS_OK;
}

static struct machine_model model_of(const json_t *layout)
{
    return (struct machine_model){part_text(layout, "cpu"), part_text(layout, "version")};
}

int machine_cpu__check_layout(const json_t *layout, struct arena *arena, struct error *err)
{
    const struct machine_model machine = model_of(layout);
    struct machine_model host = {"", ""};
    uint64_t stamp = 0;
    if (!machine_list_valid(machine.cpu) || !machine_list_valid(machine.versions)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The machine's CPU or version is not valid");
    }
    if (machine_cpu__describe_host(arena, &host, &stamp, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *misfit = machine_model_misfit(host, machine.cpu, machine.versions, arena);
    return misfit == NULL
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The machine cannot continue on this member: %s", misfit);
}

static int take_from_layout(const struct runtime_start *start, struct machine_model *out, struct error *err)
{
    *out = model_of(start->arrival->layout);
    return machine_cpu__check_layout(start->arrival->layout, start->view->arena, err);
}

int machine_cpu__choose(const struct runtime_start *start, struct machine_cpu *out, struct error *err)
{
    struct machine_model model = {"", ""};
    if ((start->arrival != NULL ? take_from_layout : choose_for_boot)(start, &model, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct machine_cpu_extras extras = {
        .hyperv = key_bool(&instance_keys, "hardware.hyperv", layout__key(start, "hardware.hyperv"))};
    *out = (struct machine_cpu){.cpu = model.cpu, .version = model.versions};
    if (start->arrival == NULL && str_prefix(model.cpu, "kvm") &&
        !key_bool(&instance_keys, "migration.stateful", config__get(start->view->spec, "migration.stateful"))) {
        out->cpu = MACHINE_CPU_HOST;
        extras.hidden_flags = list_hidden_flags(start->view->arena);
        extras.hides_nesting = !allows_nesting(start->view->spec);
    }
    out->option = machine_cpu_option(out->cpu, extras, start->view->arena);
    out->address_bits = machine_cpu_address_bits(model.cpu);
    devices__decide(start->view, "vm", "cpu", out->cpu);
    devices__decide(start->view, "vm", "definition", out->version);
    return STATUS_OK;
}
