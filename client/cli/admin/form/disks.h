/* This host's disk: the one that its administrator named, or the one that the preseed's filter selects. Main thread. */
#ifndef COVEY_CLI_FORM_DISKS_H
#define COVEY_CLI_FORM_DISKS_H

#include "form.h"

/* Sets the facts about form->disk. */
int disk_inspect(struct form *form, FormFacts *facts, struct error *err);
/* Sets form->disk to the only whole, empty and unused disk that form->disk_filter matches. */
int disk_select(struct form *form, struct error *err);
/* Erases the signatures on the disk if this host's own settings name it and ask for that. */
int disk_wipe_if_asked(const struct form *form, struct error *err);

#endif
