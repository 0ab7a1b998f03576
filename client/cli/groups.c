/* How --help sorts long lists of commands by task. The directories of commands/ follow the groups of the top level. */
#include "client/cli/core/help.h"
#include <stdcountof.h>

const struct help_group help_groups[] = {
    {"", "Everyday commands", "status,list,launch,info,exec,shell,logs,start,stop,restart,delete,ui,manual"},
    {"", "Instances", "init,config,profile,file,console,top,pause,resume,rename,copy,move,rebuild"},
    {"", "Snapshots, replicas and backups", "protect,unprotect,snapshot,replica,backup,export,import"},
    {"", "Networks", "expose,unexpose,network"},
    {"", "Images", "image,publish"},
    {"", "Storage", "storage,ceph"},
    {"", "Cluster", "doctor,cluster,alert,warning,operation,monitor,admin"},
    {"", "Access", "remote,project,auth,audit,acme"},
    {"", "Tools", "alias,query,rpc,completion,manpage,version"},
    {"", "Older spellings", "restore"},

    {"cluster", "Look at the members", "list,info,show,what-if"},
    {"cluster", "Add and remove members", "form,add,list-tokens,revoke-token,enable,remove"},
    {"cluster", "Maintenance", "evacuate,restore,wait,reboot,shutdown,rebalance,update-certificate"},
    {"cluster", "Go on without a host", "resume-failover,give-up"},
    {"cluster", "Settings of members", "get,set,unset,edit,rename,role,group,try-scriptlet"},

    {"backup", "Make backups", "target,create,list,delete,clean,prune"},
    {"backup", "Bring data back", "restore,files,pull,restore-cluster,confirm"},
    {"backup", "Check backups", "verify,rehearse"},
    {"backup", "Use backups elsewhere", "export,decrypt,import"},
    {"backup", "Older spellings", "recover"},
};
const size_t help_group_count = countof(help_groups);
