/* The state of a TPM from another hypervisor, as swtpm keeps it in a single file. */
#ifndef COVEY_HELPERS_ARCHIVE_TPM_IMPORT_H
#define COVEY_HELPERS_ARCHIVE_TPM_IMPORT_H

#include "proto/core/core.h"

#define TPM_IMPORT_FILE "tpm2-00.permall" /* the name under which swtpm keeps the same state in a directory */

enum tpm_verdict {
    TPM_ABSENT,
    TPM_UNUSED,     /* it has never run, so it has no keys */
    TPM_USABLE,     /* also if this member has no swtpm, and so cannot tell more than that it is a TPM 2.0 */
    TPM_UNREADABLE, /* damaged, of version 1.2, or written by a later libtpms than this member's */
};

/* Loads libtpms, the library of swtpm, if it is installed. Call this before the process is confined. */
void tpm_import__load_library(void);
/* Fills the empty `state` for the verdict TPM_USABLE. Untrusted input: call this in a confined child. Forks. */
enum tpm_verdict tpm_import__read(const struct buf *file, struct buf *state);

#endif
