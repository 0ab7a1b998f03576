/* The abilities of the runtime of virtual machines. See server/agent/runtime/abilities.h. */
#include "abilities.h"

#include "capability.h"
#include "cpu_model.h"
#include "guest.h"
#include "guest_check.h"
#include "server/agent/qemu/state/machine_state.h"
#include "server/agent/qemu/state/mobility.h"
#include "server/agent/qemu/state/state_file.h"

const struct runtime_virtualization qemu__virtualization = {
    .find_support = qemu_find_support,
    .has_pci_device = qemu_has_pci_device,
    .describe_host = machine_cpu__describe_host,
    .hide_cpu_flags = machine_cpu_hide_flags,
    .check_guests = host_check_guests,
    .read_sockets = guest_agent__read_sockets,
};

const struct runtime_saving qemu__saving = {
    .find_obstacle = machine_obstacle,
    .prepare = machine__release_config_share,
    .write = state_file__write,
    .commit = state_file__commit,
    .discard = state_file__discard,
    .resume = machine_state__resume,
    .find = state_file__find,
    .load = state_file__load,
};
