package answer

// SchemaRegistry is the result of a broker's request to its schema registry.
type SchemaRegistry struct {
	Configured bool   `json:"configured"`
	Error      string `json:"error,omitempty"` // why the broker cannot use the registry
}
