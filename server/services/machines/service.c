/* Applies this member's keys vm.*. */
#include "server/agent/runtimes.h"
#include "server/agent/system/acceleration.h"
#include "server/cluster/cluster.h"
#include "server/cluster/noun.h"
#include "server/services/config/watch.h"

static void apply_emulation(const char *value)
{
    bool requested = false;
    acceleration_request_emulation(value != NULL && parse_bool(value, &requested) == 0 && requested);
}

static void keys_changed(const struct settings *values)
{
    apply_emulation(settings_get(values, "vm.emulation"));
    runtimes_virtualization()->hide_cpu_flags(settings_get(values, "vm.cpu.hidden_flags"));
    attach_report_now();
}

/* The watcher's first call would race with the automatic starts. */
static void bind(struct daemon *daemon)
{
    static const struct config_watcher watcher = {.prefix = "vm.", .changed = keys_changed};
    struct arena arena;
    arena_init(&arena);
    apply_emulation(config_effective("vm.emulation", &arena));
    runtimes_virtualization()->hide_cpu_flags(config_effective("vm.cpu.hidden_flags", &arena));
    arena_clear(&arena);
    config_watch(&watcher);
}

const struct noun machines_noun = {.bind = bind};
