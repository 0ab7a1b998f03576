/* The names by which a guest finds a drive, and which its fstab may contain. Pure. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVE_IDS_H
#define COVEY_SERVER_AGENT_QEMU_DRIVE_IDS_H

/* In the order of MACHINE_DRIVE_ID_SCHEMES. */
enum drive_id_scheme {
    DRIVE_IDS_HASHED,
    DRIVE_IDS_WHOLE,
    DRIVE_IDS_LXD,
    DRIVE_IDS_LXD_SHORT,
    DRIVE_IDS_INCUS,
    DRIVE_IDS_INCUS_SHORT,
};

enum { DRIVE_ID_BYTES = 248 }; /* QEMU's limit for the identifier of a SCSI device */

struct drive_ids {
    char serial[DRIVE_ID_BYTES];
    char scsi[DRIVE_ID_BYTES]; /* the identifier from which udev names a SCSI drive */
};

/* The field of a part with the options of its device that replace those IDs (DRIVE_ID_OPTIONS), if it has any. */
#define DRIVE_OWN_IDS "own_ids"

/* NULL or an unknown name gives the scheme of version 0.2. */
enum drive_id_scheme drive_ids__find_scheme(const char *name);
/* A drive that is not on a SCSI bus has only a serial number, of at most 20 bytes. */
void drive_ids__derive(enum drive_id_scheme scheme, const char *device, bool is_scsi, struct drive_ids *out);

#endif
