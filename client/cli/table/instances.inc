/* Rows of the command table (../table.c): instances, their files and their snapshots. */
{"launch", "", "[<remote>:]<image> [<remote>:][<name>]", 1, 2,
 "target,config,profile,no-profiles,network,storage,ephemeral,empty,device,type,vm,description,dry-run,console,"
 "env,env-file,environment-file,launch-volume,launch-publish,launch-spread,wait-healthy,healthy-timeout",
 "Create and start an instance", run_launch,
 .description = "Creates a container, or with --vm a virtual machine, from an image and starts it. Without a name, "
                "the server generates one. In a cluster, the scheduler chooses the member unless --target names a "
                "member or a group. A remote without an image, such as \"prod:\", means its image \"default\".",
 .examples = "covey launch images:debian/12 web\n"
             "# With resource limits, on a member of the cluster group \"fast\"\n"
             "covey launch images:debian/12 db -c limits.cpu=2 -c limits.memory=4GiB --target @fast\n"
             "# Show where the instance would be placed, and why\n"
             "covey launch images:debian/12 web --dry-run"},
{"init", "create", "[<remote>:][<image>] [<remote>:][<name>]", 0, 2,
 "target,config,profile,no-profiles,network,storage,ephemeral,empty,device,type,vm,description,dry-run,"
 "env,env-file,environment-file,launch-volume,launch-publish,launch-spread",
 "Create an instance without starting it", run_init,
 .description = "Takes the same options as \"covey launch\". With --empty, the instance has an empty root file "
                "system and no image is given.",
 .examples = "covey init images:debian/12 web --storage fast --network lxdbr0\n"
             "covey init --empty scratch"},
{"list", "ls", "[<remote>:] [<filter>...]", 0, -1, "format,columns,fast,all-projects",
 "List instances", run_list,
 .description = "A filter is a name prefix, a regular expression for the name, or KEY=VALUE. KEY is a configuration "
                "key or one of type, status, architecture, location, ipv4, ipv6 and tag. An instance is listed if "
                "it matches all filters. Tags are the words of user.tags; tag=A,B matches either.\n"
                "Column letters: n name, s state, 4 IPv4 addresses, 6 IPv6 addresses, t type, S number of snapshots, "
                "L location, p PID, a architecture, d description, e project, P profiles, l last used, c created, b "
                "storage pool, f and F base image (short and full fingerprint), D disk usage, m and M memory usage "
                "(bytes and percent), N number of processes, u CPU usage, E exposed ports, T tags. A column can also "
                "show a configuration key or a device option: [config:|devices:]KEY[:HEADER][:WIDTH].",
 .examples = "covey list status=running location=node1\n"
             "covey list tag=prod\n"
             "covey list -c ns4,limits.memory:MEMORY --format csv"},
{"info", "", "[<remote>:][<instance>]", 0, 1, "target,resources,show-log,placement",
 "Show the state of an instance or of the server", run_info,
 .description = "For an instance, shows its status, resource usage, addresses, exposed ports, snapshots and "
                "replicas, and what the loss of hosts would cost. Without an instance, shows the server's "
                "configuration and environment; \"covey status\" shows the cluster.",
 .examples = "covey info web --show-log\n"
             "covey info web --placement\n"
             "covey info --resources --target node2"},
{"exec", "", "[<remote>:]<instance> [--] <command...>", 2, -1, "tty,no-tty,mode,env,user,group,cwd,disable-stdin",
 "Run a command in an instance", run_exec,
 .description = "The command runs directly, without a shell, and as root unless --user is given. It gets a terminal "
                "if standard input and output are terminals. covey exits with the command's exit code. Put -- before "
                "a command that has flags of its own.",
 .examples = "covey exec web -- bash\n"
             "covey exec web --env LANG=C -- sh -c \"df -h /\""},
{"shell", "", "[<remote>:]<instance> [<prefix>...]", 1, -1, "tty,no-tty,mode,env,user,group,cwd,disable-stdin",
 "Open a login shell in an instance", run_shell,
 .description = "Runs \"su -l\" as \"covey exec\" does. A prefix, such as \"nice\", is put before that command.",
 .examples = "covey shell web"},
{"console", "", "[<remote>:]<instance>", 1, 1, "force,console-log,console-follow,console-type",
 "Attach to the console of an instance", run_console,
 .description = "Press Ctrl+a and then q to detach. With --force, an existing console session is taken over.",
 .examples = "covey console web --show-log\ncovey console v1 --type=vga"},
{"logs", "", "[<remote>:]<instance>", 1, 1, "logs-follow,logs-since,logs-tail",
 "Print the output of an instance", run_logs,
 .description = "Prints the console log, which includes earlier runs. With --follow, an application's log continues "
                "through restarts, moves and rebuilds.",
 .examples = "covey logs web --tail 20 --follow\ncovey logs web --since 10min"},
{"file", "", "", 0, 0, "",
 "Manage files in instances", NULL},
{"file push", "", "<path>... [<remote>:]<instance>/<path>", 2, -1, "recursive,create-dirs,file-uid,file-gid,file-mode",
 "Copy files into an instance", run_file_push,
 .description = "A source path of - reads standard input. With --create-dirs, new parent directories get the mode "
                "0750, so other users cannot enter them. They belong to the file's owner (see --uid), or to root with "
                "--recursive.",
 .examples = "covey file push nginx.conf web/etc/nginx/\n"
             "covey file push -r -p site web/var/www/"},
{"file pull", "", "[<remote>:]<instance>/<path>... <path>", 2, -1, "recursive,create-dirs",
 "Copy files from an instance", run_file_pull,
 .description = "A target path of - writes to standard output.",
 .examples = "covey file pull web/etc/hosts .\n"
             "covey file pull -r web/var/log logs"},
{"file create", "", "[<remote>:]<instance>/<path> [<link-target>]", 1, 2,
 "file-type,create-dirs,force,file-uid,file-gid,file-mode",
 "Create an empty file, a directory or a symbolic link in an instance", run_file_create,
 .description = "A path that ends with a slash is a directory. --force empties an existing file. With "
                "--create-dirs, new parent directories get the mode 0750.",
 .examples = "covey file create -p web/var/www/site/"},
{"file edit", "", "[<remote>:]<instance>/<path>", 1, 1, "",
 "Edit a file in an instance", run_file_edit,
 .description = EDITOR_HELP,
 .examples = "covey file edit web/etc/hosts"},
{"file delete", "rm", "[<remote>:]<instance>/<path>...", 1, -1, "force",
 "Delete files, symbolic links and empty directories in an instance", run_file_delete,
 .description = "--force also deletes directories with their contents.",
 .examples = "covey file delete web/tmp/old.log"},
{"file mount", "", "[<remote>:]<instance>[/<path>] [<directory>]", 1, 2, "listen,no-auth,auth-user",
 "Mount the files of an instance, or serve them by SFTP", run_file_mount,
 .description = "Mounts the instance's file system with sshfs, which must be installed. The command runs until the "
                "directory is unmounted.\n"
                "Without a directory, the command runs an SSH server for SFTP clients until it is interrupted. It "
                "prints the server's address, a user name and a random password.",
 .examples = "covey file mount web/var/www /mnt/www\n"
             "covey file mount web --listen 127.0.0.1:2222"},
{"start", "", "[<remote>:]<instance>...", 0, -1, "all,timeout,stateless-start,console",
 "Start instances", run_start,
 .description = "A frozen instance is resumed, but not by --all. A virtual machine with saved state continues from "
                "there.",
 .examples = "covey start web db\n"
             "covey start --all"},
{"stop", "", "[<remote>:]<instance>...", 0, -1, "force,all,timeout,stateful,console",
 "Stop instances", run_stop,
 .description = "Asks each instance to shut down and waits for it. With --force, its processes are killed instead. "
                "An ephemeral instance is deleted when it stops.",
 .examples = "covey stop web --timeout 30"},
{"restart", "", "[<remote>:]<instance>...", 0, -1, "force,all,timeout,console",
 "Restart instances", run_restart,
 .description = "With --force, the instance's processes are killed instead of being shut down."},
{"pause", "freeze", "[<remote>:]<instance>...", 0, -1, "all",
 "Freeze the processes of instances", run_pause,
 .description = "The instance keeps its memory, but uses no CPU until \"covey resume\" or \"covey start\"."},
{"resume", "unpause,unfreeze", "[<remote>:]<instance>...", 0, -1, "all",
 "Let paused instances continue", run_resume,
 .examples = "covey resume web"},
{"delete", "rm", "[<remote>:]<instance>...", 1, -1, "force,interactive,disk-volumes,volumes,keep-ports",
 "Delete instances or snapshots", run_delete,
 .description = "Deleting an instance also deletes its snapshots, and withdraws its exposed ports. Its custom volumes "
                "stay unless you add --volumes.",
 .examples = "covey delete web --force\n"
             "covey delete web/snap0"},
{"rebuild", "", "[<remote>:]<image> [<remote>:]<instance>", 1, 2, "empty,force,discard-data,wait-healthy,healthy-timeout",
 "Replace the root file system of an instance", run_rebuild,
 .description = "Replaces the root file system with that of an image, or with an empty one, and keeps the "
                "configuration and devices. With --force, a running instance is stopped first and started again "
                "afterwards.",
 .examples = "covey rebuild images:debian/13 web --force"},
{"rename", "", "[<remote>:]<instance>[/<snapshot>] <name>", 2, 2, "",
 "Rename a stopped instance or a snapshot", run_rename,
 .examples = "covey rename web frontend\n"
             "covey rename web/snap0 web/before-upgrade"},
{"move", "mv", "[<remote>:]<instance>[/<snapshot>] [[<remote>:]<name>]", 1, 2,
 "allow-inconsistent,device,target,stateless,storage,target-project,instance-only,config,profile,no-profiles,"
 "image-mode,share-volumes",
 "Move an instance to another member, pool, project or server", run_move,
 .description = "A running virtual machine moves live. With --stateless, a running instance is stopped, moved and "
                "started again. With only a new name, the instance or snapshot is renamed.",
 .examples = "covey move web --target node2 --stateless\n"
             "covey move web --storage fast\n"
             "covey move web other:web"},
{"export", "", "[<remote>:]<instance> [<file>]", 1, 2, "instance-only,optimized-storage,compression,backup-no-volumes",
 "Export an instance to a backup file", run_export,
 .description = "The backup contains the configuration, the root file system, the instance's own volumes and the "
                "snapshots. The default file is backup.tar.gz, which must not exist yet, and - writes to standard output.",
 .examples = "covey export web web.tar.zst --compression zstd"},
{"import", "", "[<remote>:] <file> [<name>]", 1, 3, "storage,target,config,device,share-volumes",
 "Create an instance from a backup, a disk or an OVA", run_import,
 .description = "Accepts backups of covey, LXD, Incus and Proxmox VE (vzdump and .vma). The profiles and networks "
                "that the instance uses must exist. "
                "A raw, qcow2, VMDK, VHDX or VDI disk, or an OVA, becomes a stopped virtual machine with the "
                "profile default. Further disks of an OVA become custom volumes.",
 .examples = "covey import web.tar.zst web2 --storage fast\n"
             "covey import web.tar.zst test -c limits.cpu=1 -d eth0,network=lab\n"
             "covey import appliance.ova mail"},
{"copy", "cp", "[<remote>:]<instance>[/<snapshot>] [[<remote>:]<name>]", 1, 2,
 "allow-inconsistent,target,instance-only,config,device,profile,no-profiles,ephemeral,storage,refresh,"
 "refresh-exclude-older,refresh-replace,target-project,image-mode,stateless-start,volumes,share-volumes,dry-run",
 "Copy an instance or a snapshot to a new instance", run_copy,
 .description = "The copy gets new MAC addresses, and copies of the writable custom volumes that only the original "
                "attaches. With --refresh, an existing copy is updated incrementally. "
                "An instance that is not a copy of the source needs --replace, and a protected one is refused.",
 .examples = "covey copy web/snap0 test\n"
             "covey copy web other:web --refresh"},
{"snapshot", "", "[<remote>:]<instance> [<name>]", 1, 3, "stateful,diskonly,disk-volumes,expiry,no-expiry,reuse,format,yes",
 "Create, list, restore and delete the snapshots of an instance", run_snapshot,
 .description = "A snapshot keeps the present state of an instance in its storage pool, so that you can undo a change. "
                "Without a name, the snapshot is named according to the instance's snapshots.pattern key.\n"
                "Put list, restore or delete before the instance to work with its snapshots. A restore loses all "
                "changes that were made after the snapshot, also in its custom volumes; on a terminal, it names them and "
                "asks first. If an instance has the name of one of "
                "these verbs, and only one argument follows, the command takes a snapshot of that instance.",
 .examples = "covey snapshot web before-upgrade --no-expiry\n"
             "covey snapshot db --disk-volumes root\n"
             "covey snapshot list web\n"
             "covey snapshot restore web before-upgrade\n"
             "covey snapshot delete web before-upgrade"},
{"publish", "", "[<remote>:]<instance>[/<snapshot>] [<remote>:] [<key>=<value>...]", 1, -1,
 "alias,public,compression,expire,force,reuse",
 "Create an image from an instance or a snapshot", run_publish,
 .description = "The key=value pairs become properties of the image. With --force, a running instance is stopped "
                "while the image is created, and started again afterwards.",
 .examples = "covey publish web/snap0 --alias web-base description=\"Web server\""},
{"restore", "", "[<remote>:]<instance> <snapshot>", 2, 2, "stateful,diskonly,disk-volumes,yes",
 "The same as \"snapshot restore\"", run_restore,
 .description = "Restores an instance from a snapshot. Changes that were made after the snapshot are lost, also in "
                "its custom volumes. On a terminal, the command names those and asks first.",
 .examples = "covey restore web before-upgrade"},
{"protect", "", "[<remote>:]<instance>...", 1, -1,
 "no-failover,protect-replicas,replica-schedule,max-loss,failover-after,no-backups,backup-target,backup-schedule,"
 "backup-keep,dry-run,yes",
 "Set up failover and backups for instances and their volumes", run_protect,
 .description = "Gives the instances replicas on other members, so that they survive the loss of their host, and "
                "scheduled backups, so that they survive the loss of all hosts. The command shows its plan, including "
                "any change for the whole cluster, and asks. It then waits for the first usable copies, and says what "
                "each loss would cost; \"covey info\" shows the same later.\n"
                "Settings that the instance or its profiles already have are kept unless a flag overrides them. The "
                "exit status is 1 if a planned copy or failover is not ready. \"covey unprotect\" undoes the changes.",
 .examples = "covey protect db web1 web2\n"
             "covey protect db --backup-target offsite --backup-schedule @hourly --backup-keep 48"},
{"unprotect", "", "[<remote>:]<instance>...", 1, -1, "dry-run,yes",
 "Undo \"covey protect\"", run_unprotect,
 .description = "The settings that \"covey protect\" has changed get their former values. The settings of the whole "
                "cluster are reset when no protected instance needs them any more. Replicas are deleted, but existing "
                "backups stay.",
 .examples = "covey unprotect db"},
{"expose", "", "[<remote>:]<instance>...", 1, -1, "expose-address,expose-port,expose-network,force",
 "Make ports of instances reachable from outside, or list such ports", run_expose,
 .description = "Clients connect to the address, which moves to another member when a host fails. The instances that "
                "pass a health check share the connections. On an overlay network, choose a free address of the hosts' "
                "LAN. On an OVN network, choose one of the uplink's routes.\n"
                "\"covey expose list\" shows the exposed ports and their health, and \"covey unexpose\" withdraws "
                "them. The ports are stored in a load balancer, which \"covey network load-balancer\" can tune.",
 .examples = "covey expose web1 web2 --address 192.0.2.50 --port 80:8080 --port 443:8443\n"
             "covey expose dns --address 192.0.2.53 --port 53 --port 53/udp"},
{"expose list", "ls", "[<remote>:][<instance>]", 0, 1, "format,all-projects",
 "List exposed ports, with their instances and their health", run_expose_list,
 .description = "Forwards and proxy devices are not listed. \"covey list\" and \"covey info\" show every port that "
                "leads to an instance, however it was opened.",
 .examples = "covey expose list\n"
             "covey expose list web1"},
{"unexpose", "", "[<remote>:][<instance>...]", 0, -1, "expose-address,expose-port",
 "Undo \"covey expose\"", run_unexpose,
 .description = "Withdraws the exposed ports of the instances, which may have been deleted already. Without instances, "
                "--address selects all instances of the project. Other instances behind the same port keep serving it. "
                "An address is free again when its last port is withdrawn.",
 .examples = "covey unexpose web2\n"
             "covey unexpose web1 --port 443\n"
             "covey unexpose --address 192.0.2.50"},
{"replica", "", "", 0, 0, "",
 "List, update and promote the copies of instances on other members", NULL,
 .description = "A replica is a copy of an instance on another member. If the instance's host is lost, the newest "
                "replica is promoted, and the instance starts from it. \"covey protect\", or the instance key "
                "replica.members, creates replicas."},
{"replica list", "ls", "[<remote>:][<instance>]", 0, 1, "format,all-projects",
 "List replicas with their age, volumes and state", run_replica_list,
 .description = "Without an instance, lists the replicas of all instances that set replica.members. An instance that "
                "has none yet gets a row without a member.",
 .examples = "covey replica list\n"
             "covey replica list web --format json"},
{"replica update", "", "[<remote>:]<instance> [[<remote>:]<instance>...]", 1, -1, "read-all",
 "Update the replicas of instances now", run_replica_update,
 .description = "Returns when the replicas have the data that the instance had when the command began. It fails if "
                "fewer replicas than replica.members were updated.",
 .examples = "covey replica update web"},
{"replica verify", "", "[<remote>:]<instance> [[<remote>:]<instance>...]", 1, -1, "",
 "Compare the contents of replicas with their source", run_replica_verify,
 .description = "Reads every replica with its volumes and snapshots, and compares it with the data that it was made "
                "from. It fails unless all are equal. Copies that differ are sent again.",
 .examples = "covey replica verify web"},
{"replica promote", "", "[<remote>:]<instance>", 1, 1, "target,dry-run,force-yes,host-is-off,as-is",
 "Bring an instance back from a replica, when its member or its data is lost", run_replica_promote,
 .description = "Shows what would be lost, and asks for confirmation. Uses the newest usable replica, or the one on "
                "--target. The instance takes along each attached volume that the replica has, even a shared one.\n"
                "A member that is online first stops the instance by force, and keeps running its other instances.\n"
                "If the member is offline and automatic failover is off, the old copy may still be running. Switch "
                "its host off, and then add --host-is-off. After a clean shutdown, you need neither step.",
 .examples = "covey replica promote web --dry-run\n"
             "covey replica promote web --target node2"},
