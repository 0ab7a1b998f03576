/* Validation of the keys of projects. Pure. */
#ifndef COVEY_SERVER_MODEL_PROJECT_KEYS_H
#define COVEY_SERVER_MODEL_PROJECT_KEYS_H

#include "key_table.h"

int project_key_check(const char *name, const char *value, struct error *err);
/* Rules that apply only to new values, because released versions stored values that break them. The value must not be
 * empty and must have passed project_key_check(). */
int project_key_check_new(const char *name, const char *value, struct error *err);

#endif
