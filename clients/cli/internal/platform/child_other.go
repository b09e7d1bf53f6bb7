//go:build !linux && !darwin

package platform

import "os/exec"

// RunChild runs a child, which can outlive this process.
func RunChild(cmd *exec.Cmd) error { return cmd.Run() }
