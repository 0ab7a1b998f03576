/* The format of the preseed file of `covey cluster form`. Pure, except that a time zone is read from its file. */
#ifndef COVEY_CLI_FORM_PRESEED_FILE_H
#define COVEY_CLI_FORM_PRESEED_FILE_H

#include "form.h"

/* Parses and validates a whole file, so that every host refuses a mistake before any host changes. In the result, each
 * field has its declared type, and empty fields are absent. Returns NULL on error. */
json_t *form_preseed_parse(const char *text, size_t length, struct error *err);
/* Returns the entry for a host, or NULL. `preseed` may be NULL. */
const json_t *form_preseed_host(const json_t *preseed, const char *name);
/* Reads storage.disks. filter->path is NULL if there is none. */
int form_preseed_disk_filter(const json_t *preseed, struct disk_filter *filter, struct error *err);

#endif
