// Package simtest tests the service's rules through whole brokers, which package sim runs. As a part of package
// service, these tests would make go test compile all packages between the two again.
package simtest
