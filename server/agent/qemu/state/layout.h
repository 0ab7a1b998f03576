/* The layout of a machine: everything that decides its hardware and may differ from what its configuration would give
 * on another host or at a later start. It is a JSON object:
 *
 *   emulated, smm, hugepages, spice, virtio_vga, firmware_bytes, cpu, version
 *   memory, max_cpus, max_memory, memory_slots     the size at the boot, and its bounds
 *   revision, disk_queues, generation              absent in revision 0 of the board (machine_hardware.h)
 *   nic_queue_reset, nic_uso, nic_udp_tunnels      see nic_features.h
 *   config                                         the values at the boot of the keys that shape the board
 *   cpus, modules                                  the number of CPUs; the "slot", "addr" and "size" of added memory
 *   parts                                          the addresses and options of the devices
 *   cds                                            the checksums of generated CDs (generated_cds.h)
 *   booted                                         the guest's agent has applied the templates
 *   paused                                         a user has paused the machine
 *
 * The first five lines are the supervisor's facts about the machine. A layout is stored with a saved state, so fields
 * may only be added. Any thread. */
#ifndef COVEY_SERVER_AGENT_QEMU_LAYOUT_H
#define COVEY_SERVER_AGENT_QEMU_LAYOUT_H

#include "server/agent/qemu/machine.h"

/* Returns the layout of a running machine. Blocks. */
int layout__describe(const struct host *host, const char *key, json_t **out, struct error *err);
/* Refuses a layout that is malformed, or that this host cannot build. */
int layout__check(const json_t *layout, bool emulated, struct error *err);
/* The same without a start: also compares the CPU, the firmware and the TPM. Blocks. */
int layout__check_host(const json_t *layout, struct arena *arena, struct error *err);

/* ---- for every start; these take the layout into account if the start has one ---- */

/* Returns the value of a key that shapes the board, or NULL. */
const char *layout__key(const struct runtime_start *start, const char *key);
int64_t layout__revision(const struct runtime_start *start);
/* Returns the facts about the board, which the caller releases, or NULL with an error. */
json_t *layout__choose_board(const struct runtime_start *start, const struct firmware *firmware, bool emulated,
                             long address_bits, struct error *err);
/* Gives the view's parts the layout's addresses. Fails unless both have the same devices. */
int layout__place_parts(const struct runtime_start *start, struct error *err);

#endif
