package main

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/authtest"
)

func TestPluginPassesTheSuite(t *testing.T) {
	key := rand.Text()
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte(key)))
	authtest.Run(t, &keyring{Keys: map[string]owner{hash: {Subject: "robot"}}}, auth.Credentials{Secret: key})
}
