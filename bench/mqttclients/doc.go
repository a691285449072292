// Package mqttclients tests the MQTT listener with real, unmodified clients: Mosquitto's tools, paho-mqtt for Python,
// MQTT.js, and Eclipse's conformance suite paho.mqtt.testing.
//
// `make mqtt-clients` and `make mqtt-conformance` install what they need and run the tests, which are otherwise skipped.
// The targets set these variables:
//
//	MQTT_CLIENTS  the directory in which paho-mqtt and MQTT.js are installed
//	MQTT_SUITE    a checkout of paho.mqtt.testing
//
// Mosquitto's programs must be on the PATH. Each library has one short program here, with the same two commands:
//
//	publish OPTIONS    Publish each line of the input, wait for the acknowledgements, and disconnect.
//	subscribe OPTIONS  Print "subscribed", and then each message. On SIGTERM, disconnect.
//
// OPTIONS is the type options in JSON. A message is printed as
// "message|TOPIC|QOS|RETAIN|USER PROPERTIES|CONTENT TYPE|RESPONSE TOPIC|CORRELATION DATA|FORMAT|EXPIRY|PAYLOAD", which
// mosquitto_sub can do too. The programs keep their library's defaults for reconnecting.
package mqttclients
