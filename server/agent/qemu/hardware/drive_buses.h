/* The devices that present a drive's back end to the guest. A part has the "bus", and its address there: a "slot" on
 * SCSI, a PCI "port", or a port of "sata" or "usb". Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVE_BUSES_H
#define COVEY_SERVER_AGENT_QEMU_DRIVE_BUSES_H

#include "hardware_parts.h"

bool drive_buses__is_sata(const json_t *part);
int drive_buses__choose_address(struct device_view *view, json_t *part, struct error *err);
/* QEMU cannot add a SATA device later, so its command line gets one with an empty disk of the same size. Does nothing
 * for other parts. */
int drive_buses__plan(const struct part_owner *owner, const json_t *parts, size_t index, struct qemu_plan *plan,
                      struct error *err);
/* Connects the back end that has the part's ID. */
int drive_buses__plug(const struct part_owner *owner, const json_t *part, struct error *err);
/* Succeeds if QEMU does not have the device. */
int drive_buses__unplug(const struct part_owner *owner, const json_t *part, struct error *err);

#endif
