// Package simtest tests consumer groups through whole brokers, which package sim runs. As a part of package
// coordinator, these tests would make go test compile all packages between the two again.
package simtest
