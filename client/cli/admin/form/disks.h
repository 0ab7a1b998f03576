/* This host's disk: the one that its administrator named, or the one that the preseed's filter selects. Main thread. */
#ifndef COVEY_CLI_FORM_DISKS_H
#define COVEY_CLI_FORM_DISKS_H

#include "form.h"

/* Sets the facts about form->disk. With form->mirror, they describe both disks, and name them as a pool's source. */
int disk_inspect(struct form *form, FormFacts *facts, struct error *err);
/* Sets form->disk to the only whole, empty and unused disk that form->disk_filter matches. */
int disk_select(struct form *form, struct error *err);
/* Erases the signatures on the disk and its mirror if this host's own settings name them and ask for that. */
int disk_wipe_if_asked(const struct form *form, struct error *err);

#endif
