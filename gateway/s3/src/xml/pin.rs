//! The XML responses about pins, an extension of S3. A pin keeps the objects of a prefix cached in
//! a region.

use holdfast_model::timestamp::Timestamp;

use super::writer::XmlWriter;
use crate::op::{PinInput, PinStatus, Pins};

/// The response to CreatePin.
pub fn create_pin(status: &PinStatus) -> String {
    XmlWriter::document("Pin", |xml| pin(xml, status))
}

/// The response to ListPins.
pub fn list_pins(input: &PinInput, found: &Pins) -> String {
    XmlWriter::document("ListPinsResult", |xml| {
        xml.leaf("Bucket", input.bucket.as_str());
        xml.leaf("GatewayRegion", &found.here);
        for status in &found.pins {
            xml.element("Pin", |xml| pin(xml, status));
        }
    })
}

fn pin(xml: &mut XmlWriter, status: &PinStatus) {
    xml.leaf("Name", &status.name);
    xml.leaf("Prefix", &status.prefix);
    xml.leaf("Region", status.region.as_str());
    xml.leaf("State", status.state.as_str());
    xml.time("Expires", Timestamp::from_ms(status.expires_ms));
    xml.number("Objects", status.objects);
    xml.number("Bytes", status.bytes);
    xml.number("ReadyBytes", status.ready_bytes);
    xml.number("NeededBytes", status.needed_bytes);
}
