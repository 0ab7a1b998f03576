/* The process of a virtual machine's TPM. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_MACHINE_TPM_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_MACHINE_TPM_H

#include "server/helpers/common/command.h"

/* Keeps AppArmor from attaching a distribution's profile to the next program. Ubuntu's profile for swtpm allows only
 * libvirt's paths and sockets. Call this while the process is privileged and sees /proc. */
void helper__skip_swtpm_profile(void);
/* Executes swtpm with the directory "state", and returns only if that fails. */
void helper__become_swtpm(const json_t *in, int listener, struct error *err);
/* Gives the swtpm that holds the file "lock" the directory "state" instead of its former one. The TPM must be idle,
 * unless it has that directory already. Does nothing if the process has exited. */
int helper__redirect_tpm(const json_t *in, json_t *out, struct error *err);

#endif
