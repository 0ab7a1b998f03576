/* Shared by the hardware*.c files. A part that QEMU has is attached with "at_start" by hardware__plug(). If the machine
 * can boot from it, it has a "priority", and at the start also a "bootindex". A PCI device has a "port". */
#ifndef COVEY_SERVER_AGENT_QEMU_HARDWARE_PARTS_H
#define COVEY_SERVER_AGENT_QEMU_HARDWARE_PARTS_H

#include "server/agent/devices/devices.h"
#include "server/agent/qemu/qemu.h"
#include "server/model/device_rules.h"

extern const struct part_kind drive_part;        /* hardware_drives.c */
extern const struct part_kind adapter_part;      /* hardware_nics.c */
extern const struct part_kind share_part;        /* hardware_shares.c */
extern const struct part_kind config_share_part; /* hardware_shares.c */
extern const struct part_kind machine_tpm_part;  /* hardware_tpm.c */
extern const struct part_kind usb_part;          /* hardware_usb.c */
extern const struct part_kind vfio_part;         /* hardware_pci.c */

int drives__describe(struct device_view *view, const struct device *device, struct error *err);
int adapters__describe(struct device_view *view, const struct device *device, struct error *err);
int shares__describe(struct device_view *view, const struct device *device, struct error *err);
/* Adds the share from which images load the guest agent, unless the host has no virtiofsd. */
void shares__describe_config(struct device_view *view);
int machine_tpm__describe(struct device_view *view, const struct device *device, struct error *err);
void machine_tpm__plan(const struct part_owner *owner, const json_t *part, struct qemu_plan *plan);
int usb__describe(struct device_view *view, const struct device *device, struct error *err);
int vfio__describe(struct device_view *view, const struct device *device, struct error *err); /* pci and gpu */
void vfio__plan(const json_t *part, struct qemu_plan *plan);
/* hardware_cloud_init.c: writes the disk of source=cloud-init:config to this path. */
int cloud_init_disk__write(const struct device_view *view, const char *path, struct error *err);

/* ---- hardware_slots.c: addresses, names and the boot order. Pure. ---- */

/* volatile.DEVICE.drive has the source of a disk that has a path, but is no directory. Only the host can see that. */
#define HARDWARE_DRIVE_KEY "drive"

enum {
    HARDWARE_CONFIG_PORT = 2, /* the board leaves it empty */
    HARDWARE_PORTS_MAX = 24,
    HARDWARE_SPARE_PORTS = 6,   /* for hot-plug; under emulation, each port lengthens a short boot by 1.5 % */
    HARDWARE_SCSI_TARGETS = 32, /* OVMF looks at this many targets, and at 8 LUNs of each */
    HARDWARE_SCSI_SLOTS = 8 * HARDWARE_SCSI_TARGETS,
    HARDWARE_QUEUES_MAX = 64,  /* of a disk or its controller */
    HARDWARE_IO_PORTS_MAX = 8, /* the I/O space has room for only about ten bridges */
    HARDWARE_ID_BYTES = 24,
    HARDWARE_LABEL_BYTES = 37, /* the limit of both SCSI serials and virtiofs tags */
};
/* The priorities of devices without boot.priority. */
enum { BOOT_ROOT = -1, BOOT_DRIVE = -2, BOOT_NIC = -3 };

/* Sets the "port" of a new part. A NIC keeps its port across starts, because guests name interfaces after it. */
int hardware__choose_port(struct device_view *view, json_t *part, bool is_nic, struct error *err);
/* For the parts of a machine that is about to start: chooses the number of its ports, and moves the devices at the last
 * ports down accordingly. The root drive, which every machine has, records that number as "ports". */
void hardware__fit_ports(json_t *parts);
/* Returns the recorded number, or HARDWARE_PORTS_MAX if `parts` is NULL or has none. */
int64_t hardware__count_ports(const json_t *parts);
/* For the parts of a machine that is about to start: records on the root drive which ports get I/O space. */
void hardware__reserve_io_space(json_t *parts);

struct slot_bus {
    const char *field, *name; /* of the part's address; for errors */
    int count;
    bool reserves_root; /* the first slot stays empty if the root disk is on another bus */
};
/* Sets the address of a new drive on this bus. The root disk gets the first. */
int hardware__choose_slot(const struct device_view *view, json_t *part, const struct slot_bus *bus, struct error *err);
const json_t *hardware__find_root(const json_t *parts); /* NULL if `parts` is */
/* Returns the revision of the running machine's board (machine_hardware.h), or the one that a boot would give. */
int64_t hardware__revision(const struct device_view *view);
/* One for each CPU. */
int64_t hardware__count_queues(const InstanceSpec *spec, int64_t max);
int64_t hardware__priority(const struct device *device, int64_t otherwise);
/* Returns the position of parts[index] in the boot order, or -1. */
int hardware__boot_index(const json_t *parts, size_t index);
/* The ID of a part's device and back end in QEMU. It is also safe as a file name. */
void hardware__id(const json_t *part, char out[HARDWARE_ID_BYTES]);
/* The serial or tag by which the guest finds a device: lxd_NAME, of fewer than `size` bytes. */
void hardware__label(const char *device, char *out, size_t size);

/* ---- hardware.c ---- */

int64_t hardware__number(const json_t *part, const char *key);
bool hardware__flag(const json_t *part, const char *key);
/* Copies a field, or its absence. */
void hardware__copy_field(json_t *to, const json_t *from, const char *name);
/* Like qemu__qmp(), without a descriptor or a result. */
int hardware__run(const struct part_owner *owner, const char *execute, json_t *arguments, struct error *err);
/* Gives QEMU a descriptor under a name, which the next command that uses it consumes. Closes `fd`. */
int hardware__pass_named(const struct part_owner *owner, const char *name, int fd, struct error *err);
/* Gives QEMU a descriptor as the file /dev/fdset/N, and closes `fd`. Call hardware__drop_file() once QEMU has opened
 * the file, or has failed to. */
int hardware__pass_file(const struct part_owner *owner, int fd, int64_t *set, struct error *err);
void hardware__drop_file(const struct part_owner *owner, int64_t set);
int hardware__is_plugged(const struct part_owner *owner, const json_t *part, bool *out, struct error *err);
/* Takes the arguments of device_add, and adds the part's ID, port and boot index to them. */
int hardware__add_device(const struct part_owner *owner, const json_t *part, json_t *arguments, struct error *err);
/* Asks the guest to release the device, and waits until it has. Succeeds if QEMU does not have it. */
int hardware__remove_device(const struct part_owner *owner, const json_t *part, struct error *err);
/* For part_kind.find_fault: notices a device that the guest has released after its removal had timed out. */
const char *hardware__find_fault(const struct part_owner *owner, const json_t *part, struct arena *arena);
/* Whether two parts differ only in these keys. The list ends with NULL. */
bool hardware__differ_only_in(const json_t *a, const json_t *b, const char *const *keys);
/* For devices that cannot be hot-plugged: takes a new part, and adds it unless a running machine lacks it. */
int hardware__add_fixed(struct device_view *view, json_t *part, struct error *err);
int hardware__refuse_change(const struct part_owner *owner, const json_t *part, struct error *err);

/* Starts a process that serves a part on a socket in the run-time directory. `command` is one of covey-instance. */
int hardware__start_server(const struct part_owner *owner, const json_t *part, const char *command, struct error *err);
json_t *hardware__describe_server(const struct part_owner *owner, const json_t *part); /* the command's input */
void hardware__stop_server(const struct part_owner *owner, const json_t *part);
const char *hardware__find_server_fault(const struct part_owner *owner, const json_t *part, struct arena *arena);
/* Returns the path of a part's file in the run-time directory: "sock", "lock" or "log". The caller frees it. */
char *hardware__file(const struct part_owner *owner, const json_t *part, const char *suffix);

#endif
