/* Describes a backup of Proxmox VE as a covey.internal.v1.ForeignMachine, with a note for everything that is not
 * carried over. Untrusted input: call these in a confined child. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_PROXMOX_GUEST_H
#define COVEY_HELPERS_ARCHIVE_PROXMOX_GUEST_H

#include "file_range.h"
#include "proxmox_config.h"
#include <jansson.h>

/* Both set "machine" in `out`. The first drive is the root disk. */

/* proxmox_machine.c: reads the header of a VMA file. */
int proxmox_machine__describe(const struct file_range *file, json_t *out, struct error *err);
/* proxmox_container.c: reads all of a container's archive, to verify it and to measure its volumes. */
int proxmox_container__describe(const struct file_range *file, json_t *out, struct error *err);

/* ---- proxmox_guest.c: what those two share ---- */

struct proxmox_guest {
    struct arena arena;
    struct proxmox_config config;
    const struct file_range *file;
    json_t *machine;
    json_t *filtered_nics; /* those of the machine that have firewall=1 and are plugged in, by their keys */
};

/* Every begin needs an end, which sets "machine" in `out` if `status` is STATUS_OK, and returns `status`. */
void proxmox_guest__begin(struct proxmox_guest *guest, const struct file_range *file);
int proxmox_guest__end(struct proxmox_guest *guest, int status, json_t *out);

/* Reads the settings that containers and machines have in common. `name_key` is the key of the host name. */
int proxmox_guest__read_common(struct proxmox_guest *guest, const char *name_key, struct error *err);
/* Adds the NIC of a setting "netN", and returns it as a borrowed covey.internal.v1.ForeignNic. `address` may be NULL.
 * Returns NULL after an error. */
json_t *proxmox_guest__add_nic(struct proxmox_guest *guest, struct proxmox_setting *setting, const char *address,
                               struct error *err);
/* Unplugs the NICs that the firewall has protected, because its rules are not carried over. Add the NICs first. */
void proxmox_guest__leave_out_firewall(struct proxmox_guest *guest, enum proxmox_firewall firewall);
/* Appends a drive, and returns it as a borrowed covey.internal.v1.ForeignDrive. */
json_t *proxmox_guest__add_drive(struct proxmox_guest *guest, const char *format, const char *part, int64_t bytes);

/* Returns the value of a key, or NULL. */
const char *proxmox_guest__get(const struct proxmox_guest *guest, const char *key);
/* Whether a value, which may be NULL, is true. */
bool proxmox_guest__is_on(const char *value);
/* Parses a decimal number, which may have a fraction, and multiplies it by `unit`. Leaves *out as it is if `text` is
 * NULL. `key` names the setting in the error. */
int proxmox_guest__parse(const char *key, const char *text, int64_t unit, int64_t *out, struct error *err);

void proxmox_guest__set(struct proxmox_guest *guest, const char *key, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* These add a note of the rank FOREIGN_NOTE_BOOT, and of the rank FOREIGN_NOTE_OTHER. */
void proxmox_guest__warn(struct proxmox_guest *guest, const char *format, ...) __attribute__((format(printf, 2, 3)));
void proxmox_guest__note(struct proxmox_guest *guest, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* ---- proxmox_lxc.c: for containers ---- */

/* Returns whether the container has a UID/GID map of its own, which makes it unprivileged. */
bool proxmox_lxc__read_map(struct proxmox_guest *guest);
/* Returns the text of an application's OCI_CONFIG_FILE, or NULL for a system container. */
const char *proxmox_lxc__read_program(struct proxmox_guest *guest);

#endif
