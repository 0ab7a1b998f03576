/* The names of the parts in which an image of two files travels over HTTP. Pure. */
#ifndef COVEY_PROTO_CORE_IMAGE_PART_H
#define COVEY_PROTO_CORE_IMAGE_PART_H

#include "core.h"
#include <string.h>

/* LXD, Incus and their clients take the name of the second part for the image's type. */
static inline const char *image_root_part(const char *file_name)
{
    return str_eq(strrchr(file_name, '.'), ".qcow2") ? "rootfs.img" : "rootfs";
}

#endif
