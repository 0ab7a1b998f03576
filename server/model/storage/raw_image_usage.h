/* The usage of a disk that is a raw RBD image (docs/design/machines-on-ceph.md). Pure. */
#ifndef COVEY_SERVER_MODEL_RAW_IMAGE_USAGE_H
#define COVEY_SERVER_MODEL_RAW_IMAGE_USAGE_H

/* Reading this attribute of the disk's file starts a count of its st_blocks. EAGAIN means that they are not known yet,
 * and st_blocks then covers the whole size. */
#define RAW_IMAGE_USAGE_ATTRIBUTE "user.covey.usage"

#endif
