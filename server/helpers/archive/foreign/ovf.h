/* Reads the OVF descriptor of one machine, with libxml2. Untrusted input: call this in a confined child. Pure. */
#ifndef COVEY_HELPERS_ARCHIVE_OVF_H
#define COVEY_HELPERS_ARCHIVE_OVF_H

#include "proto/core/core.h"

enum { OVF_BYTES_MAX = 16 << 20, OVF_DRIVES_MAX = 128, OVF_NICS_MAX = 64, OVF_ADDRESS_BYTES = 18, OVF_UUID_BYTES = 37 };

struct ovf_drive {
    const char *file;              /* relative to the descriptor; NULL for a blank disk */
    bool chunked;                  /* the file may have several parts */
    int64_t capacity;              /* bytes; 0 if unknown */
    const char *bus;               /* a value of io.bus that the guest probably has a driver for; "" for the default */
    const char *former_controller; /* "IDE" or "SCSI" if the drive was there and is on SATA now; otherwise "" */
    bool cd;
};

struct ovf_nic {
    char address[OVF_ADDRESS_BYTES]; /* or "" */
    const char *network;
    bool virtio, unplugged;
    bool isolated; /* it was plugged into an internal or host-only network of VirtualBox */
};

struct ovf_property {
    const char *key;   /* as the guest sees it: [CLASS.]KEY[.INSTANCE] */
    const char *value; /* the default, as it is; NULL if the property cannot be a key of an instance */
};

struct ovf_machine {
    const char *name;
    int64_t cpus, memory_bytes; /* 0 if unknown */
    enum ovf_firmware { OVF_UNSTATED, OVF_BIOS, OVF_UEFI } firmware;
    bool secure_boot, windows, tpm;
    char uuid[OVF_UUID_BYTES];   /* as the guest has read it from SMBIOS, or "" */
    const char *smbios_settings; /* the names of VirtualBox's own values, each after a space */
    struct ovf_drive drives[OVF_DRIVES_MAX];
    size_t drive_count;
    size_t unattached; /* disks that the machine does not use */
    struct ovf_nic nics[OVF_NICS_MAX];
    size_t nic_count;
    struct ovf_property *properties;
    size_t property_count;
    bool reads_cd; /* the guest accepts its properties through the transport "iso" */
};

/* The texts in *out belong to the arena. Except for file names and values, they are results of ovf__printable(). */
int ovf__read(const char *text, size_t length, struct arena *arena, struct ovf_machine *out, struct error *err);
/* Accepts any separators. Leaves `out` as it is unless the text is a unicast MAC address. */
void ovf__read_address(const char *text, char out[OVF_ADDRESS_BYTES]);
/* Returns a short copy with only printable ASCII, for messages. */
const char *ovf__printable(const char *text, struct arena *arena);

#endif
