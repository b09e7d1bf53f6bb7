// Package platform hides the differences between Linux, macOS and Windows: terminals, interruptible reads, disks,
// processes and directories.
package platform

// Disk is the space of a file system.
type Disk struct {
	Free, Total uint64 // in bytes; Free is the space for an unprivileged user
	NoFiles     bool   // no further file can be made, whatever is free
}
