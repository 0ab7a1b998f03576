/* Encodes values for the child into a buffer, in the format of wire.h. Pure. */
#ifndef COVEY_SERVER_SCRIPTLET_VALUES_H
#define COVEY_SERVER_SCRIPTLET_VALUES_H

#include "proto/core/core.h"

void value_none(struct buf *out);
void value_bool(struct buf *out, bool truth);
void value_int(struct buf *out, int64_t number);
void value_unsigned(struct buf *out, uint64_t number);
void value_float(struct buf *out, double number);
void value_text(struct buf *out, const char *text); /* NULL counts as "" */

/* A container holds what is written until value_end(): values in a list, and pairs of value_key() and a value in the
 * others. */
void value_list_begin(struct buf *out);
void value_dict_begin(struct buf *out);
void value_object_begin(struct buf *out, const char *type);
void value_key(struct buf *out, const char *name);
void value_end(struct buf *out);

#endif
