package kafkadiff

// A Permission is a way in which Trunkline may differ from Kafka. Its name and text are an item of docs/kafka.md.
type Permission struct {
	Name string
	// Text says what differs, and why.
	Text string
	// judge recognises the difference. It is nil if two healthy clusters of one broker cannot show it.
	judge func(observation) verdict
}

// Permitted is the complete list. No entry may change the results of an application.
var Permitted = []Permission{
	{Name: "Identifiers", judge: identifiers},
	{Name: "Error details", judge: severalFaults},
	{Name: "Harmless requests", judge: harmlessRequests},
	{Name: "Fencing", judge: fencing},
	{Name: "Deleted topics", judge: func(o observation) verdict { return when(o.state.orphaned, diverged) }},
	{Name: "DeleteRecords", judge: deleteRecordsWaits},
	{Name: "Retention", judge: retentionFromAppend},
	{Name: "Compression", judge: storedBatches},
	{Name: "Settings", judge: settingsAsStored},
	{Name: "Diagnostics", judge: diagnostics},
	{Name: "Internal topics", judge: internalTopics},
}
