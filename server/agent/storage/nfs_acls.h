/* Finds the NFSv4 ACLs that a copy would lose. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_NFS_ACLS_H
#define COVEY_SERVER_AGENT_STORAGE_NFS_ACLS_H

#include "proto/core/core.h"

struct nfs_acl {
    const uint8_t *data; /* the value of system.nfs4_acl; borrowed */
    size_t size;
};

/* Whether `acl` has an entry for a named user or group that `top` lacks. The other entries mirror the mode, or come
 * from the export, which passes them on to all files. Pure. */
bool nfs_acl__adds_names(struct nfs_acl acl, struct nfs_acl top);
/* FAILED_PRECONDITION if the volume in the directory `path` is on NFS, and has a file with such an ACL. Blocks. */
int nfs_acls__check_copy(const char *path, struct error *err);

#endif
