/* See proxmox_machine.h. The options of efidisk0 only say how its store was created, so its content decides. */
#include "foreign_note.h"
#include "proxmox_machine.h"
#include "uefi_import.h"
#include "vma_firmware.h"

/* Returns whether Secure Boot was on when the store was created. */
static bool guess_secure_boot(struct proxmox_guest *guest, struct proxmox_setting *disk)
{
    const bool has_keys = proxmox_guest__is_on(proxmox_setting__option(disk, "pre-enrolled-keys"));
    const char *certificates = proxmox_setting__option(disk, "ms-cert");
    const char *risk = "";
    if (has_keys && certificates != NULL && str_prefix(certificates, "2023")) {
        risk = ". Microsoft's certificates of 2023 are among them; if the firmware says Access Denied, set "
               "security.secureboot=false";
    } else if (has_keys) {
        risk = ". Secure Boot is on, as it was at first; if the firmware says Access Denied, set "
               "security.secureboot=false";
    }
    proxmox_guest__warn(guest,
                        "The backup has no readable UEFI variables of efidisk0, so their boot entries and keys are "
                        "lost%s",
                        risk);
    return has_keys;
}

static void read_variables(struct proxmox_guest *guest, const struct buf *variables)
{
    struct proxmox_setting *disk = proxmox_config__find(&guest->config, "efidisk0");
    const bool is_uefi = str_eq(proxmox_guest__get(guest, "bios"), "ovmf");
    bool secure_boot = is_uefi && uefi_import__enforces(variables);
    if (is_uefi && disk != NULL && variables->len == 0) {
        secure_boot = guess_secure_boot(guest, disk);
    }
    proxmox_setting__value(disk);
    json_object_set_new(guest->machine, "bios", json_boolean(!is_uefi));
    json_object_set_new(guest->machine, "secure_boot", json_boolean(secure_boot));
}

/* A TPM releases a sealed key only after the same measurements, and those include the firmware and its devices. */
static void read_tpm(struct proxmox_guest *guest, enum tpm_verdict verdict)
{
    if (proxmox_guest__get(guest, "tpmstate0") == NULL) {
        return;
    }
    json_object_set_new(guest->machine, "tpm", json_true());
    if (verdict == TPM_USABLE) {
        proxmox_guest__warn(guest, FOREIGN_NOTE_TPM_PREFIX
                            "keeps its keys, but measures another firmware; if BitLocker or LUKS "
                            "unlocks a disk with it, have the recovery key ready for the first start");
    } else if (verdict != TPM_UNUSED) {
        proxmox_guest__warn(
            guest,
            FOREIGN_NOTE_TPM_PREFIX "is new, because %s; if BitLocker or LUKS has unlocked a disk with it, the guest "
                                    "asks for the recovery key",
            verdict == TPM_ABSENT ? "its state is not in the backup"
                                  : "its state is damaged, of a TPM 1.2, or from a later swtpm than this member's");
    }
}

int proxmox_firmware__read(struct proxmox_guest *guest, struct error *err)
{
    struct vma_firmware firmware;
    const int status = vma_firmware__read(guest->file, NULL, 0, &firmware, err);
    if (status == STATUS_OK) {
        read_variables(guest, &firmware.variables);
        read_tpm(guest, firmware.tpm);
    }
    vma_firmware__free(&firmware);
    return status;
}
