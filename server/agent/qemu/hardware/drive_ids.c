/* See drive_ids.h. */
#include "drive_ids.h"

#include "hardware_parts.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_hardware.h"
#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LXD_PREFIX "lxd_"
#define INCUS_PREFIX "incus_"

enum {
    SHORT_LENGTH = 20, /* also QEMU's default for the identifier: the beginning of the serial number */
    SCSI_SERIAL_LENGTH = HARDWARE_LABEL_BYTES - 1,
    INCUS_ID_LENGTH = 31,
};

enum drive_id_scheme drive_ids__find_scheme(const char *name)
{
    const char *list = MACHINE_DRIVE_ID_SCHEMES;
    char word[WORD_BYTES_MAX];
    for (int i = 0; words_next(&list, word); i++) {
        if (str_eq(word, name)) {
            return (enum drive_id_scheme)i;
        }
    }
    return DRIVE_IDS_HASHED;
}

/* Incus replaces a name that is too long by its SHA-256 sum, in the base64 of URLs. */
static void fit_like_incus(const char *name, int length, char out[DRIVE_ID_BYTES])
{
    unsigned char sum[SHA256_DIGEST_LENGTH];
    const int space = length - (int)strlen(INCUS_PREFIX);
    SHA256((const unsigned char *)name, strlen(name), sum);
    char *hash = base64_encode(sum, sizeof sum);
    for (char *c = hash; (c = strpbrk(c, "+/")) != NULL;) {
        *c = *c == '+' ? '-' : '_';
    }
    snprintf(out, DRIVE_ID_BYTES, INCUS_PREFIX "%.*s", space, strlen(name) > (size_t)space ? hash : name);
    free(hash);
}

void drive_ids__derive(enum drive_id_scheme scheme, const char *device, bool is_scsi, struct drive_ids *out)
{
    const int serial_length = is_scsi ? SCSI_SERIAL_LENGTH : SHORT_LENGTH;
    char whole[DRIVE_ID_BYTES];
    hardware__label(device, whole, sizeof whole);
    const char *name = whole + strlen(LXD_PREFIX);
    if (scheme == DRIVE_IDS_INCUS) {
        fit_like_incus(name, serial_length, out->serial);
        fit_like_incus(name, INCUS_ID_LENGTH, out->scsi);
        return;
    }
    if (scheme == DRIVE_IDS_HASHED || scheme == DRIVE_IDS_WHOLE) {
        hardware__label(device, out->serial, (size_t)serial_length + 1);
    } else {
        const char *prefix = scheme == DRIVE_IDS_INCUS_SHORT ? INCUS_PREFIX : LXD_PREFIX;
        snprintf(out->serial, sizeof out->serial, "%s%.*s", prefix, serial_length - (int)strlen(prefix), name);
    }
    if (scheme == DRIVE_IDS_WHOLE || scheme == DRIVE_IDS_LXD) {
        memcpy(out->scsi, whole, sizeof whole);
    } else {
        snprintf(out->scsi, sizeof out->scsi, "%.*s", scheme == DRIVE_IDS_HASHED ? SCSI_SERIAL_LENGTH : SHORT_LENGTH,
                 out->serial);
    }
}
