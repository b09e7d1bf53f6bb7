//go:build !linux

package platform

import "os/exec"

// EndWithParent does nothing. Only Linux ends children with their parent.
func EndWithParent(*exec.Cmd) {}
